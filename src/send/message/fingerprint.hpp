// Tells whether a record on a topic is a message of ours. The header `id` is not enough, since other producers copy it. No server header.
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string_view>

#include "base/kafka/fetcher.hpp"
#include "send/publish/publisher.hpp"

namespace outbox::message {

using Uuid = std::array<std::uint8_t, 16>;

// A row of the log whose payload was removed has this header, with the digest of that payload. It is never published.
constexpr const char* removed_header = "outbox-removed";
// It is stored, so it must stay the same in every version and on every machine. It shows accidents, and is no proof against forgery.
std::uint64_t digest_of(std::string_view payload);

// It is never stored, so its hash may differ between builds.
struct Fingerprint {
  static constexpr std::int64_t any_time = INT64_MIN;

  Uuid id{};
  std::uint64_t content = 0;             // a hash of key, payload and all headers
  std::int64_t timestamp_ms = any_time;  // any_time: the broker has replaced it with its own

  [[nodiscard]] bool matches(const Fingerprint& other) const {
    return id == other.id && content == other.content &&
           (timestamp_ms == other.timestamp_ms || timestamp_ms == any_time || other.timestamp_ms == any_time);
  }
};

// `removed`: the digest of a payload that the message no longer has.
Fingerprint fingerprint_of(const publish::Record& message, const Uuid& id, std::optional<std::uint64_t> removed = {});
// nullopt: the record has no UUID as its id. A record that was sent with the present time counts with its original one.
std::optional<Fingerprint> fingerprint_of(const kafka::Record& record);

std::uint64_t hash_of_key(std::string_view key, std::uint64_t place);

}  // namespace outbox::message
