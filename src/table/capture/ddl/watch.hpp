// Sees what a statement does to captured tables. Server code.
//
// A statement reaches a capture in many ways: by name, through a partition, by CASCADE from a type or a schema. So its text is not
// interpreted. Each capture that it is about to touch is noted as it is, and review.hpp compares that with the capture afterwards.
#pragma once

#include "table/capture/define/definition.hpp"

namespace outbox::capture {

struct Before {
  Definition definition;
  const char* schema = nullptr;
  const char* relname = nullptr;
  const char* condition = nullptr;  // as text
  List* causes = NIL;               // that it had already, as C strings; not known before a DROP
  const char* shape = nullptr;  // of problem/shape.sql, as JSON; not known before a DROP, which cannot change a record
  // These are set only if the table itself is touched, and not just a partition.
  TupleDesc columns = nullptr;
  Bitmapset* condition_columns = nullptr;
  bool lost_condition = false;  // it was dropped to let ALTER TABLE pass
  bool is_absorbed = false;     // by the capture of its parent (define/triggers.hpp)
};

// A table or partition whose rows go without a message.
struct Leaving {
  Oid captured;
  Oid leaf;
  const char* name;
  bool is_truncated;  // else its row trigger is dropped: with the partition, by its DETACH, or with the capture
};

struct Watch {
  // outbox.capture_schema() holds many locks, so it looks for the causes of all its tables at once.
  enum class Of : uint8 { statement, capture, schema, uncapture };

  MemoryContext memory;
  Oid function;  // outbox._capture()
  Of of;
  Node* statement = nullptr;
  List* captures = NIL;   // Before
  List* leaving = NIL;    // Leaving
  List* truncated = NIL;  // OIDs
};

// Null if a watch is open already, which then sees this statement too.
Watch* open_watch(Watch::Of of, Oid function);
void close_watch(Watch* watch);
void review(Watch& watch);

// Runs `body(watch)`, and then reviews what it has done. `watch` is null within another one.
template <class F>
void watching(Watch::Of of, Oid function, F body) {
  Watch* const watch = open_watch(of, function);
  if (!watch) return body(watch);
  PG_TRY();
  {
    body(watch);
    review(*watch);
  }
  PG_FINALLY();
  { close_watch(watch); }
  PG_END_TRY();
}

// The catalogs are not consistent in the middle of a DROP, and outbox.capture_schema() looks for causes at its end.
enum class Reads : uint8 { nothing, causes, shape, causes_and_shape };
// Notes the capture of a locked table or partition, once. Null if it has none, or if no watch is open.
Before* note_capture(Relation table, Reads reads);
// `condition` is that of the table now, as text, or null.
const char* shape_of(Oid table, const char* condition);
// For the server's object_access_hook.
void note_access(ObjectAccessType access, Oid catalog, Oid object, int column);

// Its partitions count, and are locked like a reader would.
bool has_rows(Relation table);

}  // namespace outbox::capture
