// Finds the row of a message in the segments of the log, by the page maps that this process keeps of them. Server code.
//
// A row that is found is right however old the maps are. One that is not found may be newer than they are, so the search is
// repeated with their ends read again, and then with all of them read again. A drained segment gets no more rows: its map stays.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::message {

struct Wanted {
  const pg_uuid_t* message_id;
  // The row has this id, or one that is larger by a multiple of 2^32: a message id holds only the low 32 bits.
  int64 id;
  // The message was committed before this statement began, if at all. Then maps that this statement has read are new enough.
  bool is_older_than_statement;
  bool whole_row = false;

  // The first id from `lowest` on that the row may have.
  [[nodiscard]] int64 first_id_from(int64 lowest) const {
    return lowest <= id ? id : lowest + static_cast<uint32>(id - lowest);
  }
};

struct Located {
  int32 segment = 0;
  text* topic = nullptr;  // nullptr: not found
  Datum enqueued_at = 0;
  Datum headers = 0;        // 0: NULL
  HeapTuple row = nullptr;  // if it is wanted; it does not refer to the segment's TOAST table
};

// Of a row of a segment or of outbox._parked_message. Not found if it is the row of another message.
Located located_if_wanted(HeapTuple row, Relation table, const Wanted& wanted);

// As the active snapshot sees the log. Of a message that outbox.adopt() has copied, the copy.
Located find_in_segments(const Wanted& wanted);
// The same in one segment. No other one is opened.
Located find_in_segment(int32 segment, const Wanted& wanted);
// The same for a message that is unlikely to exist: nothing is found in a segment that another process has locked, and no page is read
// if the segment cannot have the id. `newest_id` is the last one that was drawn.
Located find_unless_locked(int32 segment, const Wanted& wanted, int64 newest_id);

}  // namespace outbox::message
