#include "base/kafka/login/text.hpp"

#include <fcntl.h>
#include <openssl/evp.h>
#include <sys/stat.h>

#include <algorithm>
#include <cerrno>
#include <ctime>
#include <nlohmann/json.hpp>
#include <system_error>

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
  constexpr std::string_view unreserved = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-._~";
  constexpr std::string_view digits = "0123456789ABCDEF";
  std::string encoded;
  for (const char c : text) {
    const auto byte = static_cast<unsigned char>(c);
    if (unreserved.find(c) != std::string_view::npos)
      encoded += c;
    else
      encoded += {'%', digits[byte >> 4], digits[byte & 15]};
  }
  return encoded;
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

std::string read_small_file(const std::string& path) {
  constexpr std::size_t largest = std::size_t{64} * 1024;
  const auto fail = [&path](const std::string& why) { return LoginFailure("file \"" + path + "\" " + why); };
  const net::FileDescriptor file(
      ::open(path.c_str(), O_RDONLY | O_NONBLOCK | O_CLOEXEC));  // a pipe would wait for its writer
  struct stat status {};
  if (file.get() < 0 || ::fstat(file.get(), &status) != 0)
    throw fail("cannot be read: " + std::generic_category().message(errno));
  if (!S_ISREG(status.st_mode)) throw fail("is not a regular file");
  std::string text(largest + 1, '\0');
  const ssize_t size = ::read(file.get(), text.data(), text.size());
  if (size < 0) throw fail("cannot be read: " + std::generic_category().message(errno));
  if (static_cast<std::size_t>(size) > largest) throw fail("is larger than 64 kB");
  text.resize(static_cast<std::size_t>(size));
  text.erase(text.find_last_not_of(" \t\r\n") + 1);
  text.erase(0, text.find_first_not_of(" \t\r\n"));
  if (text.empty()) throw fail("is empty");
  return text;
}

}  // namespace outbox::kafka
