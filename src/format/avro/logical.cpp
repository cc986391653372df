// Reads and prints the logical types that are text in JSON. The calendar is the proleptic Gregorian one, as in
// PostgreSQL and Avro.
#include "format/avro/logical.hpp"

#include <charconv>
#include <chrono>

#include "format/avro/decimal.hpp"
#include "format/avro/wire.hpp"

namespace outbox::avro {

namespace {

constexpr std::int64_t powers_of_ten[] = {1,       10,        100,        1'000,       10'000,
                                          100'000, 1'000'000, 10'000'000, 100'000'000, 1'000'000'000};
constexpr std::int64_t day_seconds = 86'400;

struct Civil {
  std::int64_t year, month, day;
};

std::int64_t floor_divide(std::int64_t a, std::int64_t b) { return a / b - (a % b < 0 ? 1 : 0); }
std::int64_t floor_rest(std::int64_t a, std::int64_t b) { return (a % b + b) % b; }

// The years of std::chrono end at 32767, and those of PostgreSQL much later. But the calendar repeats after 400 years.
constexpr std::int64_t era_years = 400;
constexpr std::int64_t era_days = 146'097;

// Returns nothing for a day that the calendar lacks.
std::optional<std::int64_t> days_of(Civil date) {
  const auto in_era = std::chrono::year(static_cast<int>(floor_rest(date.year, era_years))) /
                      static_cast<int>(date.month) / static_cast<int>(date.day);
  if (!in_era.ok()) return std::nullopt;
  return floor_divide(date.year, era_years) * era_days + std::chrono::sys_days(in_era).time_since_epoch().count();
}

Civil civil_of(std::int64_t days) {
  const std::chrono::year_month_day in_era{std::chrono::sys_days{std::chrono::days{floor_rest(days, era_days)}}};
  return {floor_divide(days, era_days) * era_years + int{in_era.year()}, unsigned{in_era.month()},
          unsigned{in_era.day()}};
}

// Takes parts off the front of a text. A part that is wrong clears `good`, so that the caller asks only at the end.
struct Cursor {
  std::string_view rest;
  bool good = true;

  [[nodiscard]] bool done() const { return good && rest.empty(); }

  bool eat(std::string_view word) {
    if (!rest.starts_with(word)) return false;
    rest.remove_prefix(word.size());
    return true;
  }

  void need(bool condition) { good = good && condition; }

  std::int64_t two_digits(std::int64_t most) {
    need(rest.size() >= 2 && is_digit(rest[0]) && is_digit(rest[1]));
    if (!good) return 0;
    const std::int64_t result = (rest[0] - '0') * 10 + (rest[1] - '0');
    rest.remove_prefix(2);
    need(result <= most);
    return result;
  }

  std::int64_t number(std::size_t shortest, std::size_t longest) {
    const auto digits = take_digits(rest);
    need(digits.size() >= shortest && digits.size() <= longest);
    std::int64_t result = 0;
    for (const char c : digits.substr(0, longest)) result = result * 10 + (c - '0');
    return result;
  }

  std::int64_t fraction(std::int64_t scale, bool may_cut) {
    if (!eat(".")) return 0;
    const auto digits = take_digits(rest);
    const auto kept = static_cast<std::size_t>(scale);
    need(!digits.empty() && (may_cut || digits.find_first_not_of('0', kept) == std::string_view::npos));
    std::int64_t result = 0;
    for (std::size_t i = 0; i < kept; ++i) result = result * 10 + (i < digits.size() ? digits[i] - '0' : 0);
    return result;
  }

  std::int64_t date(bool before_christ) {
    Civil date{number(4, 9), 0, 0};
    need(date.year > 0 && eat("-"));
    date.month = two_digits(12);
    need(eat("-"));
    date.day = two_digits(31);
    if (before_christ) date.year = 1 - date.year;
    const auto days = days_of(date);
    need(days.has_value());
    return days.value_or(0);
  }

  // Reads minutes and seconds, and returns the whole time in units of 10^-scale seconds.
  std::int64_t clock(std::int64_t hours, std::int64_t scale, bool may_cut) {
    need(eat(":"));
    const auto result = (hours * 60 + two_digits(59)) * 60 * powers_of_ten[scale];
    if (!eat(":")) return result;
    const auto seconds = two_digits(59);
    return result + seconds * powers_of_ten[scale] + fraction(scale, may_cut);
  }

  // The offsets of old dates have seconds.
  std::int64_t offset() {
    if (eat("Z") || eat("z")) return 0;
    const bool west = eat("-");
    need(west || eat("+"));
    auto seconds = two_digits(23) * 3600;
    if (eat(":") || !rest.empty()) seconds += two_digits(59) * 60;
    if (eat(":")) seconds += two_digits(59);
    return west ? -seconds : seconds;
  }
};

struct Span {
  std::int64_t months = 0, days = 0, millis = 0;
};

// "1 year 2 mons 3 days 04:05:06.789"
Span postgres_span(Cursor& text) {
  Span span;
  int parts = 0;
  do {
    const auto count = text.number(1, 10);
    if (text.rest.starts_with(':')) {
      span.millis = text.clock(count, 3, false);
      break;
    }
    if (text.eat(" year")) {
      span.months += 12 * count;
    } else if (text.eat(" month") || text.eat(" mon")) {
      span.months += count;
    } else {
      text.need(text.eat(" day"));
      span.days += count;
    }
    text.eat("s");
  } while (++parts < 4 && text.eat(" "));
  return span;
}

// "1Y2M3DT4H5M6.789S", which follows the P of ISO 8601.
Span iso_span(Cursor& text) {
  const auto part = [&](std::string_view unit, std::int64_t scale = 0) -> std::int64_t {
    Cursor ahead = text;
    auto count = ahead.number(1, 10) * powers_of_ten[scale];
    count += ahead.fraction(scale, false);
    if (!ahead.good || !ahead.eat(unit)) return 0;
    text = ahead;
    return count;
  };
  text.need(!text.rest.empty() && !text.rest.ends_with('T'));
  Span span;
  span.months = 12 * part("Y");
  span.months += part("M");
  span.days = 7 * part("W");
  span.days += part("D");
  if (!text.eat("T")) return span;
  span.millis = 3'600'000 * part("H");
  span.millis += 60'000 * part("M");
  span.millis += part("S", 3);
  return span;
}

void append_padded(std::int64_t number, std::size_t width, std::string& to) {
  const auto digits = std::to_string(number);
  to.append(width - std::min(width, digits.size()), '0').append(digits);
}

void append_clock(std::int64_t units, std::int64_t scale, std::string& to) {
  const auto seconds = units / powers_of_ten[scale];
  append_padded(seconds / 3600, 2, to);
  append_padded(seconds / 60 % 60, 2, to += ':');
  append_padded(seconds % 60, 2, to += ':');
  if (units % powers_of_ten[scale] == 0) return;
  append_padded(units % powers_of_ten[scale], scale, to += '.');
  while (to.ends_with('0')) to.pop_back();
}

}  // namespace

std::optional<std::int64_t> read_moment(const Type& type, std::string_view text) {
  const bool before_christ = type.logical != Logical::time && text.ends_with(" BC");
  Cursor cursor{text.substr(0, text.size() - (before_christ ? 3 : 0))};
  __int128 result = 0;
  if (type.logical == Logical::time) {
    result = cursor.clock(cursor.two_digits(23), type.scale, false);
  } else {
    result = cursor.date(before_christ);
  }
  if (type.logical == Logical::timestamp || type.logical == Logical::local_timestamp) {
    cursor.need(cursor.eat("T") || cursor.eat(" ") || cursor.eat("t"));
    result *= day_seconds * powers_of_ten[type.scale];
    result += cursor.clock(cursor.two_digits(23), type.scale, true);
    if (type.logical == Logical::timestamp) result -= cursor.offset() * powers_of_ten[type.scale];
  }
  if (!cursor.done() || result < INT64_MIN || result > INT64_MAX) return std::nullopt;
  return static_cast<std::int64_t>(result);
}

bool append_moment(const Type& type, std::int64_t number, std::string& to) {
  const auto day = type.logical == Logical::date ? 1 : day_seconds * powers_of_ten[type.scale];
  if (type.logical == Logical::time) {
    if (number < 0 || number >= day) return false;
    append_clock(number, type.scale, to += '"');
    to += '"';
    return true;
  }
  const Civil date = civil_of(floor_divide(number, day));
  if (date.year < -4712 || date.year > (type.logical == Logical::date ? 5'874'897 : 294'276)) return false;
  append_padded(date.year > 0 ? date.year : 1 - date.year, 4, to += '"');
  append_padded(date.month, 2, to += '-');
  append_padded(date.day, 2, to += '-');
  if (type.logical != Logical::date) append_clock(floor_rest(number, day), type.scale, to += 'T');
  if (type.logical == Logical::timestamp) to += "+00:00";
  to += date.year > 0 ? "\"" : " BC\"";
  return true;
}

std::optional<std::int64_t> read_microseconds(std::string_view text) {
  Cursor cursor{text};
  __int128 sum = 0;
  for (int part = 0; part == 0 || (part < 4 && cursor.eat(" ")); ++part) {
    const int sign = take_sign(cursor.rest) ? -1 : 1;
    const __int128 count = cursor.number(1, 10);
    const bool is_clock = cursor.rest.starts_with(':');
    const std::int64_t seconds = is_clock              ? 3600
                                 : cursor.eat(" year") ? 31'557'600
                                 : cursor.eat(" mon")  ? 2'629'800
                                                       : day_seconds;
    cursor.need(seconds != day_seconds || cursor.eat(" day"));
    sum += sign * (count * seconds * 1'000'000 + (is_clock ? cursor.clock(0, 6, false) : 0));
    cursor.eat("s");
  }
  if (!cursor.done() || sum < INT64_MIN || sum > INT64_MAX) return std::nullopt;
  return static_cast<std::int64_t>(sum);
}

bool read_duration(std::string_view text, std::string& to) {
  Cursor cursor{text};
  const Span span = cursor.eat("P") ? iso_span(cursor) : postgres_span(cursor);
  for (const auto part : {span.months, span.days, span.millis}) {
    cursor.need(part <= UINT32_MAX);
    put_little_endian(part, 4, to);
  }
  return cursor.done();
}

void append_duration(std::string_view bytes, std::string& to) {
  Reader reader{bytes};
  const auto months = reader.take_little_endian(4);
  const auto days = reader.take_little_endian(4);
  const auto millis = static_cast<std::int64_t>(reader.take_little_endian(4));
  to += '"';
  for (const auto& [count, unit] : {std::pair(months / 12, " year"), {months % 12, " mon"}, {days, " day"}}) {
    if (count > 0) to.append(std::to_string(count)).append(unit).append(count == 1 ? " " : "s ");
  }
  if (millis > 0 || to.ends_with('"')) {
    append_clock(millis, 3, to);
  } else {
    to.pop_back();
  }
  to += '"';
}

bool read_hex(std::string_view digits, std::string& to) {
  if (digits.size() % 2 != 0) return false;
  for (std::size_t i = 0; i < digits.size(); i += 2) {
    const char* pair = digits.data() + i;
    unsigned char byte = 0;
    if (std::from_chars(pair, pair + 2, byte, 16).ptr != pair + 2) return false;
    to += static_cast<char>(byte);
  }
  return true;
}

void append_hex(std::string_view bytes, std::string& to) {
  for (const char byte : bytes) {
    to += "0123456789abcdef"[(byte >> 4) & 15];
    to += "0123456789abcdef"[byte & 15];
  }
}

bool read_uuid(std::string_view text, std::string& to) {
  if (text.size() != 36) return false;
  std::size_t at = 0;
  for (const std::size_t size : {8, 4, 4, 4, 12}) {
    if ((at > 0 && text[at - 1] != '-') || !read_hex(text.substr(at, size), to)) return false;
    at += size + 1;
  }
  return true;
}

void append_uuid(std::string_view bytes, std::string& to) {
  Reader reader{bytes};
  to += '"';
  for (const std::size_t size : {4, 2, 2, 2, 6}) {
    append_hex(reader.take(size), to);
    to += reader.rest.empty() ? '"' : '-';
  }
}

}  // namespace outbox::avro
