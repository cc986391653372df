// Under which identity this database publishes. Stored xids mean something in one cluster only, so a restored dump, a
// copied data directory or a database made from a template must not go on by itself. Server code.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::identity {

struct Identity {
  int64 system_identifier;
  Oid database;
  Oid extension;
  int32 timeline;
  char
      place[64];  // inode and birth time of global/pg_control: the same after a restart or a mount, different in a copy
};

Identity current();
// Of the first generation; the current one until that is stored.
Identity first();

enum class Verdict : uint8 {
  none_yet,  // nothing was ever enqueued
  ours,
  promoted,  // differs, but this server started as a standby: the normal fail-over
  foreign
};
// `why` gets a sentence when foreign. `generation` the newest generation.
Verdict check(int32* generation, char* why, size_t why_size);

// Whether new messages may go to a lane.
bool is_adopted();

// After a promotion: writes the identity of this server in place of the old primary's.
void store_promoted(int32 generation);
// In a copy: notes that nobody goes on under the stored identity. A standby of the copy is a copy, too.
void store_copied();
// The same where only Kafka has shown that this is a copy (other_server.hpp).
void store_other_server();

// Whether this server follows another one, or has until its promotion; also when it was started again since. Recovery to a point
// in time makes a copy. To be called by the postmaster, or by a session that has loaded the library by itself.
bool note_standby();

}  // namespace outbox::identity
