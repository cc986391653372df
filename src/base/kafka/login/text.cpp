#include "base/kafka/login/text.hpp"

#include <curl/curl.h>
#include <fcntl.h>
#include <openssl/evp.h>
#include <sys/stat.h>

#include <algorithm>
#include <cerrno>
#include <ctime>
#include <memory>
#include <new>
#include <nlohmann/json.hpp>
#include <system_error>

#include "base/kafka/words.hpp"
#include "base/net/handles.hpp"

namespace outbox::kafka {

std::optional<Login::Values> json_members(std::string_view json) {
  const auto object = nlohmann::json::parse(json, nullptr, false);
  if (!object.is_object()) return std::nullopt;
  Login::Values members;
  for (const auto& [name, value] : object.items()) {
    if (value.is_string()) members[name] = value.get<std::string>();
    if (value.is_number()) members[name] = value.dump();
  }
  return members;
}

std::string xml_text(std::string_view xml, std::string_view name) {
  const std::string tag = '<' + std::string(name) + '>';
  const std::size_t at = xml.find(tag);
  if (at == std::string_view::npos) return {};
  xml.remove_prefix(at + tag.size());
  return std::string(xml.substr(0, xml.find('<')));
}

WallClock::time_point parse_utc(const std::string& text) {
  std::tm parts{};
  if (strptime(text.c_str(), "%Y-%m-%dT%H:%M:%S", &parts) == nullptr)
    throw LoginFailure("the keys have no expiration time");
  constexpr std::time_t year_2200 = 7'258'118'400;  // the clock counts nanoseconds
  return WallClock::from_time_t(std::clamp<std::time_t>(timegm(&parts), 0, year_2200));
}

std::string percent_encoded(std::string_view text) {
  // libcurl would take the length 0 as a request to call strlen().
  if (text.empty()) return {};
  const std::unique_ptr<char, net::Deleter<curl_free>> encoded(
      curl_easy_escape(nullptr, text.data(), static_cast<int>(text.size())));
  if (!encoded) throw std::bad_alloc();
  return encoded.get();
}

std::string base64url(std::string_view bytes) {
  std::string text((bytes.size() + 2) / 3 * 4 + 1, '\0');
  EVP_EncodeBlock(reinterpret_cast<unsigned char*>(text.data()), reinterpret_cast<const unsigned char*>(bytes.data()),
                  static_cast<int>(bytes.size()));
  text.resize((bytes.size() * 4 + 2) / 3);
  std::ranges::replace(text, '+', '-');
  std::ranges::replace(text, '/', '_');
  return text;
}

std::string from_base64url(std::string_view text) {
  std::string padded(text.substr(0, text.find('=')));
  const std::size_t size = padded.size() * 3 / 4;
  padded.resize((padded.size() + 3) / 4 * 4, '=');
  std::ranges::replace(padded, '-', '+');
  std::ranges::replace(padded, '_', '/');
  std::string bytes(padded.size(), '\0');
  const int decoded =
      EVP_DecodeBlock(reinterpret_cast<unsigned char*>(bytes.data()),
                      reinterpret_cast<const unsigned char*>(padded.data()), static_cast<int>(padded.size()));
  return decoded < 0 ? std::string() : bytes.substr(0, size);
}

std::string read_secret_file(const std::string& path, std::string& content) {
  constexpr std::size_t largest = std::size_t{64} * 1024;
  // Without O_NONBLOCK, opening a named pipe would wait for a writer.
  const net::FileDescriptor file(::open(path.c_str(), O_RDONLY | O_NONBLOCK | O_CLOEXEC | O_NOCTTY));
  struct stat status {};
  if (file.get() < 0 || ::fstat(file.get(), &status) != 0) return std::generic_category().message(errno);
  if (!S_ISREG(status.st_mode)) return "it is not a regular file";
  content.resize(largest + 1);
  std::size_t size = 0;
  while (size < content.size()) {
    const ssize_t got = ::read(file.get(), content.data() + size, content.size() - size);
    if (got == 0) break;
    if (got < 0 && errno != EINTR) return std::generic_category().message(errno);
    if (got > 0) size += static_cast<std::size_t>(got);
  }
  if (size > largest) return "it is larger than 64 kB";
  content.resize(size);
  if (content.starts_with("\xEF\xBB\xBF")) content.erase(0, 3);
  content.erase(content.find_last_not_of("\r\n") + 1);
  if (content.empty()) return "it is empty";
  return content.find('\0') == std::string::npos ? "" : "it is not text: it contains a zero byte";
}

std::string read_small_file(const std::string& path) {
  std::string content;
  std::string problem = read_secret_file(path, content);
  const std::string_view token = words::trim(content);
  if (problem.empty() && token.empty()) problem = "it is empty";
  if (!problem.empty()) throw LoginFailure("cannot use the file \"" + path + "\": " + problem);
  return std::string(token);
}

}  // namespace outbox::kafka
