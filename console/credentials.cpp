#include "credentials.hpp"

#include <openssl/evp.h>

#include <functional>

namespace outbox::console {

namespace {

// A browser does not tell cookies apart by port, so each address has a name of its own, which outlasts a restart. The header
// Host has the port of a tunnel, and the public origin that of a proxy. Each source has its own login, and so its own cookie.
std::string cookie_prefix(const Options& options, const Database& database, const httplib::Request& request) {
  std::string address = options.public_origin + ' ' + request.get_header_value("Host");
  if (database.kind == Database::Kind::source) address += ' ' + database.public_name;
  return "outbox-console-" + std::to_string(std::hash<std::string>()(address)) + '=';
}

}  // namespace

Credentials split_credentials(const std::string& text, char separator) {
  const size_t end = text.find(separator);
  return end == std::string::npos ? Credentials{} : Credentials{text.substr(0, end), text.substr(end + 1)};
}

Credentials basic_credentials(const httplib::Request& request) {
  constexpr std::string_view scheme = "Basic ";
  const std::string header = request.get_header_value("Authorization");
  if (strncasecmp(header.c_str(), scheme.data(), scheme.size()) != 0) return {};
  std::string text(header.size(), '\0');
  if (EVP_DecodeBlock(reinterpret_cast<unsigned char*>(text.data()),
                      reinterpret_cast<const unsigned char*>(header.c_str() + scheme.size()),
                      static_cast<int>(header.size() - scheme.size())) < 0)
    return {};
  // OpenSSL decodes the padding as zero bytes.
  return split_credentials(text.erase(text.find_last_not_of('\0') + 1), ':');
}

std::string token_in(const Options& options, const Database& database, const httplib::Request& request) {
  const std::string cookies = "; " + request.get_header_value("Cookie");
  const std::string prefix = "; " + cookie_prefix(options, database, request);
  const size_t found = cookies.find(prefix);
  if (found == std::string::npos) return "";
  const size_t start = found + prefix.size();
  return cookies.substr(start, cookies.find(';', start) - start);
}

// A link in a chat works in spite of SameSite, since only the requests of the loaded page need the cookie. Without a Path, a
// browser sends it only to the folder of the login, whatever a proxy has made of that.
void set_token(const Options& options, const Database& database, const httplib::Request& request,
               httplib::Response& response, const std::string& token) {
  std::string cookie = cookie_prefix(options, database, request) + token + "; HttpOnly; SameSite=Strict";
  if (request.get_header_value("Origin").starts_with("https:")) cookie += "; Secure";
  if (token.empty()) cookie += "; Max-Age=0";
  response.set_header("Set-Cookie", cookie);
}

}  // namespace outbox::console
