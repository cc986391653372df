// Finds the literals that a type would not hold exactly. C++ code.
#include <algorithm>
#include <charconv>
#include <limits>
#include <utility>

#include "table/mirror/literal.hpp"
#include "table/mirror/misfit.hpp"

namespace outbox::mirror {

namespace {

constexpr std::string_view all_digits = "0123456789";

std::string_view mantissa_of(std::string_view number) { return number.substr(0, number.find_first_of("eE")); }

// Negative for a multiple of ten.
double places_of(std::string_view number) {
  const std::string_view digits = mantissa_of(number);
  const std::size_t last = digits.find_last_of("123456789");
  if (last == std::string_view::npos) return -std::numeric_limits<double>::infinity();
  const std::size_t point = std::min(digits.find('.'), digits.size());
  const double places = static_cast<double>(last) - static_cast<double>(point) + (last < point ? 1 : 0);
  const bool has_exponent = digits.size() < number.size();
  return places - (has_exponent ? strtod(std::string(number.substr(digits.size() + 1)).c_str(), nullptr) : 0);
}

std::string significant_digits(std::string_view number) {
  std::string digits;
  for (const char c : mantissa_of(number))
    if (json::is_digit(c) && (c != '0' || !digits.empty())) digits += c;
  digits.erase(digits.find_last_not_of('0') + 1);
  return digits;
}

// A number is kept if the stored value is written with its digits: in the shortest form, or with as many digits as it has.
template <class Float>
bool is_rounded_as(std::string_view number) {
  if (std::ssize(number) <= std::numeric_limits<Float>::digits10) return false;
  Float value = 0;
  if (std::from_chars(number.begin(), number.end(), value).ec != std::errc{}) return false;
  const std::string digits = significant_digits(number);
  char text[64];
  const auto is_written_so = [&](auto... precision) {
    const auto written = std::to_chars(text, std::end(text), value, std::chars_format::scientific, precision...);
    return written.ec == std::errc{} && significant_digits({text, written.ptr}) == digits;
  };
  return !is_written_so() && !is_written_so(static_cast<int>(digits.size()) - 1);
}

// The digits behind the point of the seconds, without trailing zeros.
std::size_t places_of_seconds(std::string_view time) {
  const std::size_t point = time.find('.', time.find_first_of(":T"));
  if (point == std::string_view::npos) return 0;
  const std::string_view rest = time.substr(point + 1);
  return rest.substr(0, rest.find_first_not_of(all_digits)).find_last_not_of('0') + 1;
}

bool has_time_of_day(std::string_view date) {
  const std::size_t colon = date.find(':');
  if (colon == std::string_view::npos) return false;
  const std::string_view time = date.substr(date.find_last_not_of(all_digits, colon - 1) + 1);
  return time.substr(0, time.find_first_not_of("0123456789:.")).find_first_of("123456789") != std::string_view::npos;
}

// cash_in() skips every comma, so 12,50 would be 1,250.00. PostgreSQL itself writes commas only behind a dollar sign.
void check_commas_of_money(std::string_view amount) {
  for (std::size_t comma = amount.find(','); comma != std::string_view::npos; comma = amount.find(',', comma + 1)) {
    const std::size_t end = std::min(amount.find_first_not_of(all_digits, comma + 1), amount.size());
    const bool has_point_before = amount.find('.') < comma;
    const bool is_marked = amount.find_first_of("$.") != std::string_view::npos;
    if (end - comma != 4 || has_point_before || !is_marked)
      throw Misfit{ERRCODE_INVALID_TEXT_REPRESENTATION,
                   "the comma in the amount may be a decimal comma: send a number with a decimal point"};
  }
}

}  // namespace

bool check_precision(std::string_view literal, const Shape& shape) {
  switch (shape.rounds) {
    case Shape::Rounds::never:
      return false;
    case Shape::Rounds::to_scale:
      if (places_of(literal) <= shape.scale) return false;
      throw Misfit{ERRCODE_NUMERIC_VALUE_OUT_OF_RANGE, "the value would be rounded: widen the scale of the column"};
    case Shape::Rounds::to_cents:
      check_commas_of_money(literal);
      return places_of(literal) > 2;
    case Shape::Rounds::to_float:
      return is_rounded_as<float>(literal);
    case Shape::Rounds::to_double:
      return is_rounded_as<double>(literal);
    case Shape::Rounds::to_places_of_seconds:
      return std::cmp_greater(places_of_seconds(literal), shape.scale);
    case Shape::Rounds::to_days:
      return has_time_of_day(literal);
  }
  return false;
}

bool is_of_wider_type(const json::Value& value, const Shape& shape) {
  if (shape.kind == Shape::Kind::array && value.kind == json::Json::array) {
    for (const json::Value* item = value.first(); item != value.next(); item = item->next())
      if (is_of_wider_type(*item, item->kind == json::Json::array ? shape : shape.parts[0])) return true;
    return false;
  }
  if (value.kind == json::Json::null) return false;
  const std::string_view literal = value.text;
  const auto begins_character = [](char byte) { return (byte & 0xC0) != 0x80; };
  if (shape.length > 0)
    return literal.ends_with(' ') && std::ranges::count_if(literal, begins_character) > shape.length;
  if (shape.kind != Shape::Kind::integer && (shape.rounds != Shape::Rounds::to_scale || literal == "NaN")) return false;
  const std::size_t point = literal.find('.');
  return std::cmp_not_equal(point == std::string_view::npos ? 0 : literal.size() - point - 1, std::max(shape.scale, 0));
}

}  // namespace outbox::mirror
