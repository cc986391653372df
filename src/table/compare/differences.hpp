// Compares a captured table with the last record of each key on its topic. Server code.
//
// It is exact under traffic. The table is read in one snapshot, and the topic after all messages of that snapshot are published. A key's
// last record is then its row of the snapshot, or is from a message that the snapshot does not see. Such messages are in the log, since
// they were committed before they were published, and their keys are left out: the trigger has sent their whole row.
#pragma once

#include <string_view>

#include "base/pg/postgres.hpp"
#include "table/compare/key_state.hpp"

namespace outbox::compare {

struct Difference {
  enum class Kind : uint8 { missing, stale, extra };
  Kind kind;
  Oid leaf;                         // that has the row
  std::string_view key;             // of a row as its table makes it; for `extra` as it is on the topic
  Origin origin = Origin::unknown;  // of the last record
};

// Server code. The key is valid during the call.
using TakeDifference = void (*)(const Difference& difference, void* state);

// An error unless the current role may read topics. Producers can call our functions, so that the advice which they get leads to this hint.
void require_reader();
// An error for a table of Citus, whose rows this server cannot read with one snapshot.
void refuse_distributed(Oid table);

struct Compared {
  int64 rows = 0;  // that meet the condition
  // Only for an errand: the header id of the newest record that differs and has our origin. Empty if there is none.
  std::array<char, 37> newest_id{};
};

// The caller must own the table.
Compared find_differences(Oid table, TakeDifference take, void* state);
// The same for any table. C++ code.
class Original;
Compared find_differences(Original& original, TakeDifference take, void* state);

// For a repair with deletes. It does nothing for 0 keys.
void warn_of_other_origin(const char* table, const char* topic, long long keys);

}  // namespace outbox::compare
