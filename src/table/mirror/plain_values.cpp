#include "table/mirror/plain_values.hpp"

#include <algorithm>
#include <array>
#include <charconv>
#include <chrono>

#include "format/json/json.hpp"

namespace outbox::mirror {

namespace {

std::optional<Datum> read_uuid(std::string_view text) {
  if (text.size() != 2 * UUID_LEN + 4) return std::nullopt;
  auto* uuid = static_cast<pg_uuid_t*>(palloc(sizeof(pg_uuid_t)));
  for (std::size_t at = 0; unsigned char& byte : uuid->data) {
    const bool needs_hyphen = at == 8 || at == 13 || at == 18 || at == 23;
    if (needs_hyphen && text[at++] != '-') return std::nullopt;
    const char* pair = text.data() + at;
    if (std::from_chars(pair, pair + 2, byte, 16).ptr != pair + 2) return std::nullopt;
    at += 2;
  }
  return UUIDPGetDatum(uuid);
}

std::optional<Datum> read_moment(std::string_view text) {
  constexpr std::string_view form = "0000-00-00T00:00:00.000000";
  constexpr std::string_view utc = "+00:00";
  if (text.ends_with(utc)) text.remove_suffix(utc.size());
  const auto fits = [](char given, char wanted) { return wanted == '0' ? json::is_digit(given) : given == wanted; };
  if (text.size() < form.find('.') || text.ends_with('.') ||
      !std::ranges::equal(text, form.substr(0, text.size()), fits))
    return std::nullopt;
  // A fraction may lack its last digits.
  auto next = [text, at = std::size_t{0}](int digits) mutable {
    int number = 0;
    for (; digits > 0; digits--, at++) number = 10 * number + (at < text.size() ? text[at] - '0' : 0);
    at++;
    return number;
  };
  const auto [year, month, day, hour, minute, second, microsecond] =
      std::array{next(4), next(2), next(2), next(2), next(2), next(2), next(6)};
  if (year == 0 || !(std::chrono::year(year) / month / day).ok() || hour > 23 || minute > 59 || second > 59)
    return std::nullopt;
  return TimestampTzGetDatum((date2j(year, month, day) - POSTGRES_EPOCH_JDATE) * USECS_PER_DAY + hour * USECS_PER_HOUR +
                             minute * USECS_PER_MINUTE + second * USECS_PER_SEC + microsecond);
}

}  // namespace

std::optional<Datum> read_plain_value(Oid input, int32 typmod, std::string_view text) {
  if (input == F_UUID_IN) return read_uuid(text);
  if (input == F_TIMESTAMPTZ_IN && (typmod < 0 || typmod == MAX_TIMESTAMP_PRECISION)) return read_moment(text);
  return std::nullopt;
}

}  // namespace outbox::mirror
