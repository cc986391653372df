// Segments of the message log and their layouts, read from outbox._segment, _segment_event and _layout. Server code.
#pragma once

#include <string_view>

#include "base/pg/postgres.hpp"

namespace outbox::log {

enum class State : uint8 { open, rolled, drained };

// Segments that share their cursors: a lane's progress means something only among them.
struct Group {
  int32 generation;
  int32 layout;
  bool operator==(const Group&) const = default;
};

struct Segment {
  int32 segment;
  int32 generation;
  int32 layout;
  State state;
  TransactionId made_by;  // the roll that opened it; not normal when that is long ago
  TransactionId closed_by = InvalidTransactionId;
  [[nodiscard]] Group group() const { return {generation, layout}; }
};

// With ACCESS SHARE; nullptr if the table is not there. An error if its columns are not those that the extension made.
Relation open_segments();
Relation open_events();
Relation open_layouts();

// Segments that the log still has, in ascending order, palloc'd in the current context.
struct Segments {
  Segment* rows;
  int count;
};
Segments read_all(Snapshot snapshot);
// The one with the largest number: one step in an index. Its state is not looked up.
bool read_newest(Snapshot snapshot, Segment* newest);
// `before`: the segment before it, if its cursors are the same; else its number is 0.
bool read_open(Segment* open, Segment* before = nullptr);
// Everything in it is published, or it is not there any more. By what is committed now.
bool is_over(int32 segment);

// The lanes of a Kafka server in a layout, palloc'd; what is hashed is the place in this list.
struct Lanes {
  int32* lanes;
  int count;
};
struct OwnLane {
  int32* lane;
  std::string_view pattern;
};
struct ServerLanes {
  char server[NAMEDATALEN];  // empty: the default one
  Lanes lanes;               // the own ones are last
  OwnLane* own;
  int own_count;
};
struct Servers {
  ServerLanes* servers;
  int count;
};
Servers read_servers(int32 layout, Snapshot snapshot);
// The lanes that a topic's messages are spread over: its own one, or the shared ones. None if the server has none.
Lanes lanes_of(const Servers& servers, const char* server, std::string_view topic);
// Of all its Kafka servers.
Lanes read_lanes_of_all(int32 layout, Snapshot snapshot);

// Opens the next segment in this transaction.
void open_next();

}  // namespace outbox::log
