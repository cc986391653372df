// The dead records of a mirror, and what later records of their keys do to them (dead.sql). C++ code, as the extension's owner.
#pragma once

#include "base/kafka/fetcher.hpp"
#include "table/mirror/change.hpp"

namespace outbox::mirror {

// The key of a change that was written, with its text.
struct Written {
  const Change* change;
  std::string key;
};

// A dead record whose key has been written since. `version` is in UTF-8, or nullptr.
struct Overtaken {
  const Change* by;
  pg::Value record_id;
  const char* version;
};

void store_dead(const Target& target, const kafka::Record& record, const ErrorData& error, const Remains& remains);
std::vector<Overtaken> find_overtaken(const Target& target, std::span<const Written> written);
void note_overtaken(const Target& target, const Overtaken& overtaken);

// The dead record with this id; for NULL those that a unique index has refused, oldest first. Settled ones are left out.
std::vector<Input> load_dead(const Target& target, const pg::Value& record_id);
// The next of those that were not tried since the table was altered.
std::vector<Input> load_due(const Target& target);
std::vector<Input> load_deletes(const Target& target, TimestampTz failed_after);
// nullptr: none is due any more.
void note_retried(const Target& target, const Input* last);
// Throws Misfit if the key of a dead record has another text now, as after its column was widened. Later records of that key have not
// found the dead one then.
void check_same_key(const Target& target, const Change& of_dead);
void settle_conflict(const Input& dead);

}  // namespace outbox::mirror
