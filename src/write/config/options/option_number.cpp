#include "write/config/options/option_number.hpp"

#include <array>
#include <charconv>
#include <cmath>
#include <cstdint>

#include "base/kafka/words.hpp"

namespace outbox::config {

namespace words = kafka::words;

namespace {

enum class Measure : std::uint8_t { count, time, size };

struct NumberUnit {
  std::string_view name;
  Measure measure;
  double factor;  // in milliseconds or bytes
};

// These are the units of PostgreSQL's settings, where a kB has 1024 bytes. "m" is missing because it could be two things.
constexpr std::array number_units = std::to_array<NumberUnit>({
    {"us", Measure::time, 0.001},
    {"ms", Measure::time, 1},
    {"s", Measure::time, 1e3},
    {"sec", Measure::time, 1e3},
    {"min", Measure::time, 6e4},
    {"h", Measure::time, 3.6e6},
    {"d", Measure::time, 8.64e7},
    {"b", Measure::size, 1},
    {"kb", Measure::size, 0x1p10},
    {"kib", Measure::size, 0x1p10},
    {"mb", Measure::size, 0x1p20},
    {"mib", Measure::size, 0x1p20},
    {"gb", Measure::size, 0x1p30},
    {"gib", Measure::size, 0x1p30},
    {"tb", Measure::size, 0x1p40},
});

NumberUnit unit_of_property(std::string_view name) {
  if (name.ends_with(".ms") || name == "broker.address.ttl" || name == "sasl.kerberos.min.time.before.relogin")
    return {"ms", Measure::time, 1};
  if (name.ends_with(".kbytes")) return {"kb", Measure::size, 0x1p10};
  if (name.ends_with(".bytes") || name == "batch.size") return {"b", Measure::size, 1};
  return {"", Measure::count, 1};
}

bool three_digits_at(std::string_view text, std::size_t at) {
  const std::string_view rest = text.substr(std::min(at, text.size()));
  return std::ranges::find_if_not(rest, words::is_digit) - rest.begin() == 3;
}

// A separator counts only before exactly three digits and not after a leading 0: in '1,5' and '0,500' it is a decimal comma.
std::string without_separators(std::string_view text) {
  std::string result;
  for (std::size_t i = 0; i < text.size(); i++) {
    const bool separates = words::has(",_' ", text.substr(i, 1)) && i > 0 && words::is_digit(text[i - 1]) &&
                           text[0] != '0' && three_digits_at(text, i + 1);
    if (!separates) result += text[i];
  }
  return result;
}

// '30.000' is thirty to some people and thirty thousand to others.
bool has_ambiguous_point(std::string_view text) {
  const std::size_t point = text.find('.');
  return point >= 1 && point <= 3 && text[0] != '0' && three_digits_at(text, point + 1);
}

std::optional<double> in_own_unit(double number, std::string_view unit, const NumberUnit& own) {
  if (unit.empty()) return number;
  const auto* typed = std::ranges::find(number_units, unit, &NumberUnit::name);
  if (typed == number_units.end() || typed->measure != own.measure) return std::nullopt;
  return number * typed->factor / own.factor;
}

}  // namespace

std::optional<std::string> plain_number(std::string_view name, std::string_view value) {
  std::string text = without_separators(words::lower(words::trim(value)));
  if (text.starts_with('+')) text.erase(0, 1);
  if (text.starts_with("0x") && text.find_first_not_of("0123456789abcdef", 2) == std::string::npos) return text;
  double typed = 0;
  const auto [rest, error] = std::from_chars(text.data(), text.data() + text.size(), typed);
  if (error != std::errc() || has_ambiguous_point(text)) return std::nullopt;
  const std::string_view unit = words::trim(rest);
  std::optional<double> number = in_own_unit(typed, unit, unit_of_property(name));
  // librdkafka casts to an int before it checks the range, so a larger number could pass as a small one.
  if (!number || !(std::abs(*number) <= INT32_MAX)) return std::nullopt;
  if (!words::is_one_of(name, {"linger.ms", "queue.buffering.max.ms"})) {
    const double whole = std::round(*number);
    if (whole != *number && (unit.empty() || whole == 0)) return std::nullopt;
    number = whole;
  }
  std::array<char, 400> digits{};
  return std::string(
      digits.data(),
      std::to_chars(digits.data(), digits.data() + digits.size(), *number, std::chars_format::fixed).ptr);
}

std::string number_hint(std::string_view name) {
  switch (unit_of_property(name).measure) {
    case Measure::time:
      return "Write milliseconds, as in '30000', or use one of the units us, ms, s, min, h and d.";
    case Measure::size:
      return "Write digits, as in '100000', or use one of the units B, kB, MB and GB.";
    default:
      return "Write a whole number without a unit.";
  }
}

}  // namespace outbox::config
