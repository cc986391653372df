// outbox.mirror(), outbox.unmirror() and outbox.unmirror_schema(). Server code.
#include "base/pg/error.hpp"
#include "receive/call/caller.hpp"

namespace outbox::mirror {

namespace {

Datum mirror_table(PG_FUNCTION_ARGS) {
  const auto at = [fcinfo](int i) { return consume::argument(fcinfo, i); };
  consume::register_for_caller("SELECT outbox._set_mirror($1, $2, $3, $4, $5, $6, $7, $8)", at(0), at(1), at(2), at(3),
                               at(4), consume::as_text(at(5)));
  PG_RETURN_VOID();
}

// Planning a query of a table can run its owner's functions, and a default can name anybody's sequence. So the owner moves it.
void move_sequence(const pg::Row& move) {
  enum : int { sequence = 1, statement, owner, may_run };
  if (!move.boolean(may_run)) {
    ereport(WARNING, (errmsg("sequence %s may be behind the rows that the mirror has written", move.text(sequence)),
                      errdetail("The owner of the table may not move it."),
                      errhint("Move it with setval() before your application writes to the table.")));
    return;
  }
  const int guc_level = NewGUCNestLevel();
  const uint64 moved =
      pg::as_role(move.oid(owner), pg::Restricted::yes, [&move] { return pg::sql(move.text(statement)).count; });
  AtEOXact_GUC(false, guc_level);
  if (moved > 0) ereport(NOTICE, (errmsg("moved sequence %s past the rows of its table", move.text(sequence))));
}

Datum end_mirrors(const char* sql, const char* moves_sql, const pg::Value& which) {
  const pg::Result moves = pg::as_owner([&] { return pg::sql(moves_sql, which); });
  consume::for_caller(sql, which);
  for (const pg::Row& move : moves) move_sequence(move);
  PG_RETURN_VOID();
}

Datum unmirror(PG_FUNCTION_ARGS) {
  return end_mirrors("SELECT outbox._unmirror($1, $2)", "SELECT * FROM outbox._sequence_moves($1, NULL)",
                     consume::argument(fcinfo, 0));
}

Datum unmirror_schema(PG_FUNCTION_ARGS) {
  return end_mirrors("SELECT outbox._unmirror_schema($1, $2)", "SELECT * FROM outbox._sequence_moves(NULL, $1)",
                     consume::argument(fcinfo, 0));
}

}  // namespace
}  // namespace outbox::mirror

OUTBOX_SERVER_FUNCTION(outbox_mirror, outbox::mirror::mirror_table);
OUTBOX_SERVER_FUNCTION(outbox_unmirror, outbox::mirror::unmirror);
OUTBOX_SERVER_FUNCTION(outbox_unmirror_schema, outbox::mirror::unmirror_schema);
