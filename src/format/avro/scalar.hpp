// Encodes one JSON value that is no container, and says in words what a type expects.
// A function that gives false may have appended something; the caller drops it.
#pragma once

#include <array>
#include <bit>
#include <cmath>
#include <limits>

#include "format/avro/decimal.hpp"
#include "format/avro/logical.hpp"
#include "format/avro/wire.hpp"

namespace outbox::avro {

// Defaults are in the specification's form: logical types do not apply, and bytes are the code points 0 to 255.
enum class Form : unsigned char { people, specification };

inline bool put_integer(const Type& type, const Value& value, Logical logical, std::string& to) {
  std::optional<std::int64_t> number;
  if (value.kind == Json::number) number = exact_integer(value.text);
  if (value.kind == Json::string && logical != Logical::none) number = read_moment(type, value.text);
  if (!number || (type.base == Base::int32 && (*number < INT32_MIN || *number > INT32_MAX))) return false;
  put_long(*number, to);
  return true;
}

template <typename Float, typename Bits>
bool put_float(const Value& value, std::string& to) {
  Float result = 0;
  const auto text = value.text;
  if (value.kind == Json::number) {
    if (std::from_chars(text.data(), text.data() + text.size(), result).ec != std::errc()) {
      // Zero is the nearest value to a number that is too small, but nothing is near to one that is too large.
      const auto number = read_number(text);
      if (!number || number->whole_digits() > 0) return false;
      result = number->negative ? -Float{0} : Float{0};
    }
  } else if (text == "NaN") {
    result = std::numeric_limits<Float>::quiet_NaN();
  } else if (text == "Infinity" || text == "-Infinity") {
    result = (text[0] == '-' ? -1 : 1) * std::numeric_limits<Float>::infinity();
  } else {
    return false;
  }
  put_little_endian(std::bit_cast<Bits>(result), sizeof(Bits), to);
  return true;
}

// Whether a float gets a number that no real is printed as. From 2^24 on, the server may print more digits than the fewest.
inline bool is_rounded(const Type& type, const Value& value) {
  if (type.base != Base::float32 || value.kind != Json::number) return false;
  float nearest = 0;
  double given = 0;
  if (std::from_chars(value.text.begin(), value.text.end(), nearest).ec != std::errc()) return true;
  std::from_chars(value.text.begin(), value.text.end(), given);
  const auto prints_as_given = [&](auto... precision) {
    char text[32];
    double printed = 0;
    std::from_chars(text, std::to_chars(text, std::end(text), nearest, std::chars_format::scientific, precision...).ptr,
                    printed);
    return printed == given;
  };
  return !prints_as_given() &&
         (std::abs(nearest) < 0x1p24F || std::ranges::none_of(std::array{6, 7, 8}, prints_as_given));
}

inline bool read_decimal(const Type& type, std::string_view text, std::string& to) {
  const auto number = read_number(text);
  if (!number) return false;
  if (type.logical == Logical::big_decimal) {
    put_bytes(unscaled_bytes(*number, number->written_scale), to);
    put_long(number->written_scale, to);
    return true;
  }
  if (-number->exponent > type.scale || number->whole_digits() + type.scale > type.precision) return false;
  const auto bytes = unscaled_bytes(*number, type.scale);
  if (type.size > bytes.size()) to.append(type.size - bytes.size(), (bytes[0] & 0x80) != 0 ? '\xff' : '\0');
  to += bytes;
  return true;
}

inline bool read_code_points(std::string_view text, std::string& to) {
  for (std::size_t i = 0; i < text.size(); ++i) {
    const unsigned lead = static_cast<unsigned char>(text[i]);
    if (lead > 0xc3) return false;
    to += static_cast<char>(lead < 0x80 ? lead : (lead << 6) | (text[++i] & 0x3f));
  }
  return true;
}

inline bool read_binary(const Type& type, const Value& value, Form form, std::string& to) {
  if (form == Form::specification) return value.kind == Json::string && read_code_points(value.text, to);
  if (type.logical == Logical::decimal || type.logical == Logical::big_decimal) {
    return read_decimal(type, value.text, to);
  }
  if (value.kind != Json::string) return false;
  if (type.logical == Logical::uuid) return read_uuid(value.text, to);
  if (type.logical == Logical::duration) return read_duration(value.text, to);
  return value.text.starts_with("\\x") && read_hex(value.text.substr(2), to);
}

inline bool put_binary(const Type& type, const Value& value, Form form, std::string& to) {
  std::string bytes;
  if (!read_binary(type, value, form, bytes) || (type.base == Base::fixed && bytes.size() != type.size)) return false;
  if (type.base == Base::bytes) put_long(static_cast<std::int64_t>(bytes.size()), to);
  to += bytes;
  return true;
}

inline bool put_json(const Value& value, std::string& to) {
  std::string quoted;
  if (value.kind == Json::string) append_quoted(value.text, quoted);
  put_bytes(value.kind == Json::string ? quoted : value.text, to);
  return true;
}

inline bool put_string(const Value& value, Logical logical, Text text, std::string& to) {
  if (text == Text::json || (text == Text::number && value.kind == Json::number)) return put_json(value, to);
  if (value.kind != Json::string || (text == Text::number && !is_special_number(value.text))) return false;
  const auto start = to.size();
  if (logical == Logical::uuid && !read_uuid(value.text, to)) return false;
  to.resize(start);
  put_bytes(value.text, to);
  return true;
}

inline bool put_scalar(const Type& type, const Value& value, Form form, std::string& to) {
  const Logical logical = form == Form::people ? type.logical : Logical::none;
  switch (type.base) {
    case Base::null:
      return value.kind == Json::null;
    case Base::boolean:
      to += value.text == "true" ? '\1' : '\0';
      return value.kind == Json::boolean;
    case Base::int32:
    case Base::int64:
      return put_integer(type, value, logical, to);
    case Base::float32:
      return put_float<float, std::uint32_t>(value, to);
    case Base::float64:
      return put_float<double, std::uint64_t>(value, to);
    case Base::string:
      return put_string(value, logical, type.text, to);
    case Base::enumeration: {
      const auto position = value.kind == Json::string ? type.position(value.text) : std::nullopt;
      if (position) put_long(static_cast<std::int64_t>(*position), to);
      return position.has_value();
    }
    default:
      return put_binary(type, value, form, to);
  }
}

inline std::string describe(const Type& type) {
  if (type.logical == Logical::decimal) {
    return "a decimal(" + std::to_string(type.precision) + ", " + std::to_string(type.scale) + ")";
  }
  if (type.logical != Logical::none) {
    std::string text = std::string("a ").append(type.logical_name);
    if (type.logical == Logical::timestamp) text += " with an offset";
    if (type.logical == Logical::local_timestamp) text += " without an offset";
    return text;
  }
  switch (type.base) {
    case Base::null:
      return "null";
    case Base::bytes:
      return R"(bytes like "\\x0a0b")";
    case Base::fixed:
      return std::to_string(type.size) + R"( bytes like "\\x0a0b")";
    case Base::enumeration:
      return "a symbol of the enum " + type.name;
    case Base::record:
      return "a record " + type.name;
    case Base::choice: {
      std::string text;
      for (const Type* branch : type.branches) {
        if (text.size() > 200) return text + " or another branch";
        text.append(text.empty() ? "" : " or ").append(describe(*branch));
      }
      return text.empty() ? "a branch of an empty union" : text;
    }
    default:
      return (type.base == Base::int32 || type.base == Base::array ? "an " : "a ") + type.name;
  }
}

}  // namespace outbox::avro
