// The pieces of Avro's binary encoding: zigzag numbers of variable length, and bytes behind their length.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "format/avro/schema.hpp"

namespace outbox::avro {

inline void put_long(std::int64_t number, std::string& to) {
  auto rest = (static_cast<std::uint64_t>(number) << 1) ^ static_cast<std::uint64_t>(number >> 63);
  for (; rest >= 0x80; rest >>= 7) to += static_cast<char>(rest | 0x80);
  to += static_cast<char>(rest);
}

inline void put_bytes(std::string_view bytes, std::string& to) {
  put_long(static_cast<std::int64_t>(bytes.size()), to);
  to += bytes;
}

inline void put_little_endian(std::uint64_t bits, int size, std::string& to) {
  for (int i = 0; i < size; ++i) to += static_cast<char>(bits >> (8 * i));
}

[[noreturn]] inline void refuse_bytes(const std::string& what) { throw Error(Error::Kind::bad_bytes, what); }

// Takes pieces off the front of bytes that are not trusted.
struct Reader {
  std::string_view rest;

  std::string_view take(std::size_t size) {
    if (size > rest.size()) refuse_bytes("the bytes end in the middle of a value");
    const auto taken = rest.substr(0, size);
    rest.remove_prefix(size);
    return taken;
  }

  std::int64_t take_long() {
    std::uint64_t bits = 0;
    for (int shift = 0;; shift += 7) {
      const std::uint64_t byte = static_cast<unsigned char>(take(1)[0]);
      if (shift == 63 && byte > 1) refuse_bytes("a number has more than 64 bits");
      bits |= (byte & 0x7f) << shift;
      if (byte < 0x80) return static_cast<std::int64_t>((bits >> 1) ^ (0 - (bits & 1)));
    }
  }

  std::int32_t take_int() {
    const auto number = take_long();
    if (number < INT32_MIN || number > INT32_MAX) refuse_bytes("an int has more than 32 bits");
    return static_cast<std::int32_t>(number);
  }

  std::string_view take_bytes() {
    const auto size = take_long();
    if (size < 0) refuse_bytes("a length is negative");
    return take(static_cast<std::size_t>(size));
  }

  std::uint64_t take_little_endian(int size) {
    const auto bytes = take(size);
    std::uint64_t bits = 0;
    for (int i = 0; i < size; ++i) bits |= std::uint64_t{static_cast<unsigned char>(bytes[i])} << (8 * i);
    return bits;
  }
};

// Puts a string back to its length unless it is kept, so that an error leaves no half of a value behind.
struct Appending {
  explicit Appending(std::string& to) : to(to), start(to.size()) {}
  Appending(const Appending&) = delete;
  ~Appending() {
    if (!keep) to.resize(start);
  }
  std::string& to;
  std::size_t start;
  bool keep = false;
};

}  // namespace outbox::avro
