// The comparisons and repairs that the follower runs, each within an errand (base/process/errand.hpp). They delete less
// than those that a person calls, and they report what they have found to the SQL of table/follow/. Server code.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::compare {

// Why a repair runs.
enum class Occasion : uint8 {
  call,      // a person has asked for it
  cause,     // a known cause has left a difference
  no_cause,  // a comparison is due, or has found something
};

// Deletes only keys whose last record has our origin.
void repair_unasked(Oid table, Occasion occasion, bool deletes);
// Deletes rows only if the topic cannot have forgotten them, and none at all without a cause.
void repair_mirror_unasked(Oid table, Occasion occasion, bool deletes);
void verify_mirror_unasked(Oid table);

// Waits until all that is committed for the topic is published or dead. An error if that takes too long.
void await_published(const char* topic);

}  // namespace outbox::compare
