// Compares a captured table with the last record of each key on its topic. Server code.
//
// It is exact under traffic. The table is read in one snapshot, and the topic after all messages of that snapshot are published. A key's
// last record is then its row of the snapshot, or is from a message that the snapshot does not see. Such messages are in the log, since
// they were committed before they were published, and their keys are left out: the trigger has sent their whole row.
#pragma once

#include <string_view>

#include "pg/postgres.hpp"

namespace outbox::compare {

struct Difference {
  enum class Kind : uint8 { missing, stale, extra };
  Kind kind;
  Oid leaf;                         // that has the row
  std::string_view key;             // of a row as its table makes it; for `extra` as it is on the topic
  bool is_of_other_origin = false;  // another database has written the last record
};

// Server code. The key is valid during the call.
using TakeDifference = void (*)(const Difference& difference, void* state);

// An error unless the current role may read topics. Producers can call our functions, so that the advice which they get leads to this hint.
void require_reader();
// An error for a table of Citus, whose rows this server cannot read with one snapshot.
void refuse_distributed(Oid table);

// Returns the number of rows that meet the condition. The caller must own the table.
int64 find_differences(Oid table, TakeDifference take, void* state);

}  // namespace outbox::compare
