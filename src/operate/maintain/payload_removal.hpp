// Removes the payloads of topics with keep_payload => false from a drained segment. The archive process does it. Server code.
//
// An UPDATE would leave the old rows in the file, so the table is rewritten, as by VACUUM FULL. Readers go on while the rows are copied,
// and wait only while the files are exchanged. The copies are frozen, so every snapshot sees them; that is right once all snapshots see the
// segment drained. A row itself says that its payload was removed (send/message/fingerprint.hpp), and so do its copies
// in dumps and archives.
#pragma once

#include "write/log/log.hpp"

namespace outbox::maintain {

// A hash of the rules that decide whose payloads are removed; 0: nobody's are. A segment is looked at again when it changes.
int32 read_removal_rules();
inline bool awaits_removal(const log::Entry& entry, int32 rules) {
  return rules != 0 && entry.row.state == log::State::drained && entry.removed_under != rules &&
         OidIsValid(entry.messages);
}

// text[]: the topics of the segment that have payloads to lose; 0: none.
Datum topics_to_remove(int32 segment);
// False: somebody uses the table, and the transaction is to be aborted.
bool remove_payloads(const log::Entry& entry, Datum topics);

}  // namespace outbox::maintain
