#include "send/message/fingerprint.hpp"

#include <endian.h>
#include <algorithm>
#include <charconv>
#include <cstring>
#include <functional>

#include "send/publish/limits.hpp"

namespace outbox::message {

namespace {

// The finalizer of SplitMix64: each bit of the argument changes half of the result's.
std::uint64_t mix(std::uint64_t value) {
  value = (value ^ (value >> 30)) * 0xbf58476d1ce4e5b9U;
  value = (value ^ (value >> 27)) * 0x94d049bb133111ebU;
  return value ^ (value >> 31);
}

std::uint64_t hash_of(const std::optional<std::string_view>& field) { return field ? digest_of(*field) : 1; }

std::uint64_t hash_of_pair(const std::optional<std::string_view>& first, std::uint64_t second) {
  return mix(mix(hash_of(first)) + second);
}

std::optional<Uuid> parse_uuid(std::string_view text) {
  constexpr std::size_t length = 36;
  if (text.size() != length) return std::nullopt;
  const auto digit = [](char c) { return c >= '0' && c <= '9' ? c - '0' : c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1; };
  Uuid id{};
  std::size_t at = 0;
  for (std::size_t i = 0; i < id.size(); i++, at += 2) {
    if ((i == 4 || i == 6 || i == 8 || i == 10) && text[at++] != '-') return std::nullopt;
    const int high = digit(text[at]);
    const int low = digit(text[at + 1]);
    if (high < 0 || low < 0) return std::nullopt;
    id[i] = static_cast<std::uint8_t>(high << 4 | low);
  }
  return id;
}

}  // namespace

// The bytes are read as little-endian words.
std::uint64_t digest_of(std::string_view payload) {
  std::uint64_t digest = mix(payload.size() + 2);
  for (std::size_t at = 0; at < payload.size(); at += sizeof digest) {
    std::uint64_t word = 0;
    std::memcpy(&word, payload.data() + at, std::min(sizeof word, payload.size() - at));
    digest = mix(digest ^ le64toh(word));
  }
  return digest;
}

// Headers are added up, since a fetched record has them in another order. A message can have the header for the original time itself,
// when a subscription has passed it on; that header is left out on both sides.
Fingerprint fingerprint_of(const publish::Record& message, const Uuid& id, std::optional<std::uint64_t> removed) {
  Fingerprint print{id, mix(hash_of_pair(message.key, removed.value_or(hash_of(message.payload)))),
                    message.timestamp_ms};
  for (const publish::Header& header : message.headers) {
    if (header.name == publish::original_timestamp)
      print.timestamp_ms = Fingerprint::any_time;
    else
      print.content += hash_of_pair(header.name, hash_of(header.value));
  }
  return print;
}

std::optional<Fingerprint> fingerprint_of(const kafka::Record& record) {
  const std::optional<Uuid> id = parse_uuid(record.id());
  if (!id) return std::nullopt;
  Fingerprint print{*id, mix(hash_of_pair(record.key, hash_of(record.payload)))};
  if (!record.has_append_time) print.timestamp_ms = record.timestamp_ms;
  for (const auto& header : record.headers) {
    const std::string_view value = header.value.value_or("");
    if (header.name == publish::original_timestamp) {
      std::from_chars(value.data(), value.data() + value.size(), print.timestamp_ms);
      continue;
    }
    print.content += hash_of_pair(header.name, hash_of(header.value));
  }
  return print;
}

std::uint64_t hash_of_key(std::string_view key, std::uint64_t place) {
  return mix(std::hash<std::string_view>{}(key) + mix(place));
}

}  // namespace outbox::message
