// Exact numbers: between decimal text and integers, or the big-endian two's complement of Avro's decimals.
#pragma once

#include <charconv>

#include "format/avro/types.hpp"

namespace outbox::avro {

// The value is digits × 10^exponent. The digits have no zeros at either end, so zero has none at all.
struct Number {
  bool negative = false;
  std::string digits;
  std::int64_t exponent = 0;
  std::int64_t written_scale = 0;

  [[nodiscard]] std::int64_t whole_digits() const { return static_cast<std::int64_t>(digits.size()) + exponent; }
};

inline bool is_special_number(std::string_view text) {
  return text == "NaN" || text == "Infinity" || text == "-Infinity";
}

inline bool take_sign(std::string_view& text) {
  const bool negative = text.starts_with('-');
  if (negative || text.starts_with('+')) text.remove_prefix(1);
  return negative;
}

inline std::string_view take_digits(std::string_view& text) {
  std::size_t size = 0;
  while (size < text.size() && is_digit(text[size])) ++size;
  const auto digits = text.substr(0, size);
  text.remove_prefix(size);
  return digits;
}

inline std::optional<Number> read_number(std::string_view text) {
  Number number;
  number.negative = take_sign(text);
  number.digits = take_digits(text);
  if (text.starts_with('.')) {
    text.remove_prefix(1);
    const auto fraction = take_digits(text);
    number.digits += fraction;
    number.exponent = -static_cast<std::int64_t>(fraction.size());
  }
  if (text.starts_with('e') || text.starts_with('E')) {
    text.remove_prefix(1);
    const bool negative = take_sign(text);
    const auto digits = take_digits(text);
    if (digits.empty()) return std::nullopt;
    std::int64_t power = 0;
    // An exponent this large is beyond every type, and can be added to without overflow.
    for (const char c : digits) power = std::min<std::int64_t>(power * 10 + (c - '0'), 1'000'000'000'000);
    number.exponent += negative ? -power : power;
  }
  if (!text.empty() || number.digits.empty()) return std::nullopt;
  number.written_scale = std::max<std::int64_t>(0, -number.exponent);
  for (; number.digits.ends_with('0'); ++number.exponent) number.digits.pop_back();
  number.digits.erase(0, number.digits.find_first_not_of('0'));
  if (number.digits.empty()) number.exponent = 0;
  return number;
}

// 1.0 and 1e3 are integers; 1.5 is not.
inline std::optional<std::int64_t> exact_integer(std::string_view text) {
  std::int64_t result = 0;
  const auto reads = [&](std::string_view digits) {
    const auto [end, error] = std::from_chars(digits.data(), digits.data() + digits.size(), result);
    return error == std::errc() && end == digits.data() + digits.size();
  };
  if (reads(text)) return result;
  const auto number = read_number(text);
  if (!number || number->exponent < 0 || number->whole_digits() > 19) return std::nullopt;
  std::string plain = number->negative ? "-0" : "0";
  if (!reads(plain.append(number->digits).append(number->exponent, '0'))) return std::nullopt;
  return result;
}

inline void check_digits(std::int64_t count) {
  if (count > max_digits) exceed("a decimal has more than 1,000 digits");
}

inline void negate(std::string& bytes) {
  unsigned carry = 1;
  for (auto i = bytes.size(); i-- > 0; carry >>= 8) {
    carry += static_cast<unsigned char>(~bytes[i]);
    bytes[i] = static_cast<char>(carry);
  }
}

// The leading bytes that only repeat the sign.
inline std::size_t sign_padding(std::string_view bytes) {
  std::size_t i = 0;
  while (i + 1 < bytes.size() && bytes[i] == ((bytes[i + 1] & 0x80) != 0 ? '\xff' : '\0')) ++i;
  return i;
}

// The shortest bytes of number × 10^scale, which must be an integer.
inline std::string unscaled_bytes(const Number& number, std::int64_t scale) {
  check_digits(scale);
  const auto count = number.whole_digits() + scale;
  check_digits(count);
  std::string bytes(count / 2 + 2, '\0');
  for (std::size_t place = 0; place < static_cast<std::size_t>(count);) {
    std::uint64_t carry = 0;
    std::uint64_t factor = 1;
    for (; place < static_cast<std::size_t>(count) && factor < 1'000'000'000'000'000; ++place, factor *= 10) {
      carry = carry * 10 + (place < number.digits.size() ? number.digits[place] - '0' : 0);
    }
    for (auto i = bytes.size(); i-- > 0; carry >>= 8) {
      carry += static_cast<unsigned char>(bytes[i]) * factor;
      bytes[i] = static_cast<char>(carry);
    }
  }
  if (number.negative) negate(bytes);
  bytes.erase(0, sign_padding(bytes));
  return bytes;
}

// Divides by 10^15 until nothing is left. That takes quadratic time, which is why decimals have a limit.
inline std::string digits_of(std::string magnitude) {
  constexpr std::uint64_t divisor = 1'000'000'000'000'000;
  std::string digits;
  while (!magnitude.erase(0, magnitude.find_first_not_of('\0')).empty()) {
    std::uint64_t rest = 0;
    for (char& byte : magnitude) {
      rest = (rest << 8) | static_cast<unsigned char>(byte);
      byte = static_cast<char>(rest / divisor);
      rest %= divisor;
    }
    for (int i = 0; i < 15; ++i, rest /= 10) digits += static_cast<char>('0' + rest % 10);
  }
  while (digits.ends_with('0')) digits.pop_back();
  std::reverse(digits.begin(), digits.end());
  return digits;
}

inline void append_decimal(std::string_view bytes, std::int64_t scale, std::string& to) {
  bytes.remove_prefix(sign_padding(bytes));
  // Each byte but the first adds more than two digits.
  check_digits(std::max({2 * static_cast<std::int64_t>(bytes.size()), scale, -scale}));
  std::string magnitude(bytes);
  if (!bytes.empty() && (bytes[0] & 0x80) != 0) {
    negate(magnitude);
    to += '-';
  }
  auto digits = digits_of(std::move(magnitude));
  if (scale < 0 && !digits.empty()) digits.append(-scale, '0');
  check_digits(static_cast<std::int64_t>(digits.size()));
  const std::size_t fraction = std::max<std::int64_t>(scale, 0);
  const std::size_t whole = digits.size() > fraction ? digits.size() - fraction : 0;
  to += whole > 0 ? std::string_view(digits).substr(0, whole) : "0";
  if (fraction > 0) to.append(".").append(fraction - (digits.size() - whole), '0').append(digits, whole);
}

}  // namespace outbox::avro
