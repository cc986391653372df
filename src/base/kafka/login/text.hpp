// The formats that tokens and keys come in.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "base/kafka/login/login.hpp"

namespace outbox::kafka {

// The members of a JSON object that are strings or numbers, as text. nullopt: it is no JSON object.
std::optional<Login::Values> json_members(std::string_view json);
// The text of the first element with this name. Empty if there is none.
std::string xml_text(std::string_view xml, std::string_view name);
// As 2026-12-26T10:00:00Z. Throws LoginFailure.
WallClock::time_point parse_utc(const std::string& text);

// All but the unreserved characters of RFC 3986 become %XX, in capitals, as the signature of AWS needs it.
std::string percent_encoded(std::string_view text);
// Without padding.
std::string base64url(std::string_view bytes);
std::string from_base64url(std::string_view text);

// Reads a regular file of at most 64 kB, without its byte order mark and its last line ends. Returns why it cannot be
// used, or an empty text. The reason never quotes the content.
std::string read_secret_file(const std::string& path, std::string& content);
// The same for a token, which unlike a password also loses the white space around it. Throws LoginFailure.
std::string read_small_file(const std::string& path);

}  // namespace outbox::kafka
