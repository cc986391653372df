// outbox.resend(), outbox.resend_all() and outbox.discard(): what operators do with dead letters. Server code.
//
// A dead letter that is resent becomes a new row of the log, so it takes the present end of its key; its row here stays and
// tells where it went. The row's lock makes sure that it goes only once. Calls in any order, from any number of sessions, do not
// deadlock over these rows: only a transaction that has locked none yet waits for one.
#include <span>

#include "enqueue/message.hpp"
#include "pg/error.hpp"
#include "pg/lookup.hpp"
#include "pg/sql.hpp"
#include "retry/corrections.hpp"

namespace outbox::retry {

namespace {

// The transaction of this session that has locked dead letters last.
uint64 locking_transaction = 0;

bool has_locked_others() {
  return locking_transaction != 0 && locking_transaction == U64FromFullTransactionId(GetTopFullTransactionIdIfAny());
}

void note_lock() { locking_transaction = U64FromFullTransactionId(GetTopFullTransactionId()); }

enum ArgumentOfAll : int { topic_arg, since_arg, until_arg, code_arg, most_arg };
constexpr int first_id_column = 9;
constexpr int place_column = 10;

struct Letter {
  Datum message_id;
  Datum replayed;
  TimestampTz enqueued_at;
  int32 resends;
  enqueue::Message message;
};

#define OUTBOX_LETTER "d.message_id, d.replayed, d.enqueued_at, d.resends, d.topic, d.key, d.payload, d.headers"
#define OUTBOX_CURRENT "d.resent_at IS NULL AND d.discarded_at IS NULL"

Letter read_letter(const pg::Row& row) {
  Letter letter;
  letter.message_id = row.datum(1);
  letter.replayed = row.datum(2);
  letter.enqueued_at = row.int8(3);
  letter.resends = row.int4(4);
  letter.message.topic = row.datum(5);
  letter.message.key = {row.datum(6), row.is_null(6)};
  letter.message.payload = {row.datum(7), row.is_null(7)};
  letter.message.headers = {row.datum(8), row.is_null(8)};
  return letter;
}

const char* text_of(Datum message_id) { return DatumGetCString(DirectFunctionCall1(uuid_out, message_id)); }

struct Elsewhere {
  const char* topic;  // nullptr: there is no such message
  const char* state;
  bool waits;  // for a dead letter of its key
};

Elsewhere look_elsewhere(Datum message_id) {
  const pg::Result found = pg::sql(
      "SELECT m.topic, m.state, m.state = 'parked' AND EXISTS (SELECT FROM outbox.explain($1) x "
      "WHERE x.waits_for IS NOT NULL) FROM outbox.get_message($1) m",
      pg::Value(UUIDOID, message_id));
  if (found.count == 0) return {};
  return {found[0].text(1), found[0].text(2), found[0].boolean(3)};
}

// What there is under an id, whoever has locked it.
struct Found {
  bool any;
  bool current;  // a dead letter that is neither resent nor discarded
  bool discarded;
  const char* topic;     // of the oldest current one, where there is one
  const char* replayed;  // of the oldest current one
};

Found look_for(Datum message_id) {
  const pg::Row found = pg::sql("SELECT bool_or(" OUTBOX_CURRENT
                                "), bool_or(d.discarded_at IS NOT NULL), "
                                "COALESCE((array_agg(d.topic ORDER BY d.replayed) FILTER (WHERE " OUTBOX_CURRENT
                                "))[1], max(d.topic)), min(d.replayed) FILTER (WHERE " OUTBOX_CURRENT
                                ") "
                                "FROM outbox._dead_letter d WHERE d.message_id = $1",
                                pg::Value(UUIDOID, message_id))[0];
  return {!found.is_null(1), found.boolean(1), found.boolean(2), found.text(3), found.text(4)};
}

[[noreturn]] void refuse_other(Datum message_id, const char* verb, const Found& found) {
  const Elsewhere other = found.any ? Elsewhere{} : look_elsewhere(message_id);
  if (other.topic) {
    const bool parked = strcmp(other.state, "parked") == 0;
    const char* when = !parked       ? ""
                       : other.waits ? " It is sent when the dead letter of its key that it waits for is resent or "
                                       "discarded."
                                     : " It is sent when its topic works.";
    ereport(ERROR,
            (errcode(ERRCODE_NO_DATA_FOUND),
             errmsg("message \"%s\" of topic \"%s\" is %s and no dead letter", text_of(message_id), other.topic,
                    other.state),
             errdetail("Only dead letters can be %s.%s", verb, when),
             errhint("See outbox.explain('%s').%s", text_of(message_id),
                     parked && !other.waits ? " It is a dead letter sooner with fewer attempts of outbox.set_topic()."
                                            : "")));
  }
  const char* why = !found.any ? ""
                               : psprintf(" This one, of topic \"%s\", was %s.", found.topic,
                                          found.discarded ? "discarded" : "resent");
  ereport(ERROR, (errcode(ERRCODE_NO_DATA_FOUND),
                  errmsg("there is no dead letter with message_id \"%s\"", text_of(message_id)),
                  errdetail("Only dead letters can be %s.%s", verb, why),
                  found.discarded ? errhint("What is in outbox.settled_dead_letters can be enqueued anew.")
                                  : errhint("See outbox.explain('%s') and outbox.dead_letters.", text_of(message_id))));
  pg_unreachable();
}

[[noreturn]] void refuse_locked(Datum message_id, const Found& found) {
  ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE),
                  errmsg("another session is about to resend or discard the dead letter \"%s\" of topic \"%s\"",
                         text_of(message_id), found.topic),
                  errdetail("This transaction has taken other dead letters already, so it does not wait for one."),
                  errhint("Take each in a transaction of its own, or use outbox.resend_all().")));
  pg_unreachable();
}

[[noreturn]] void refuse_taken(Datum message_id, const Found& found) {
  ereport(ERROR, (errcode(ERRCODE_NO_DATA_FOUND),
                  errmsg("another session has just resent or discarded the dead letter \"%s\" of topic \"%s\"",
                         text_of(message_id), found.topic),
                  errdetail("There are more with this message_id, replayed copies; the oldest comes first."),
                  errhint("Call it again for the next one.")));
  pg_unreachable();
}

void require_message_id(FunctionCallInfo fcinfo) {
  if (PG_ARGISNULL(0))
    ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("message_id must not be null"),
                    errdetail("A dead letter is found by its message_id."), errhint("See outbox.dead_letters.")));
}

// Which dead letter an error is about that does not say so itself.
struct Subject {
  const char* doing;
  const char* message_id;
  const char* topic;
};

void name_subject(void* argument) {
  const auto* subject = static_cast<const Subject*>(argument);
  errcontext("%s the dead letter \"%s\" of topic \"%s\"", subject->doing, subject->message_id, subject->topic);
}

// PostgreSQL's own text of a lock_timeout tells neither what was waited for nor what can be done.
void explain_waiting(void* argument) {
  name_subject(argument);
  if (geterrcode() != ERRCODE_LOCK_NOT_AVAILABLE) return;
  const auto* subject = static_cast<const Subject*>(argument);
  errmsg("the dead letter \"%s\" of topic \"%s\" is locked", subject->message_id, subject->topic);
  errdetail("Another session is about to resend or discard it, or has locked outbox._dead_letter; lock_timeout is %s.",
            GetConfigOptionByName("lock_timeout", nullptr, false));
  errhint("Repeat it when that one has ended, or raise lock_timeout.");
}

// None where it is not there any more. Whoever had it before may have dealt with it; its row is locked then all the same.
pg::Result lock_letter(Datum message_id, const Found& found, bool waits) {
  const char* sql = psprintf("SELECT " OUTBOX_LETTER
                             " FROM outbox._dead_letter d WHERE d.message_id = $1 AND d.replayed = $2 "
                             "AND " OUTBOX_CURRENT " FOR UPDATE%s",
                             waits ? "" : " SKIP LOCKED");
  Subject subject{"locking", text_of(message_id), found.topic};
  return pg::with_context(explain_waiting, &subject,
                          [&] { return pg::sql(sql, pg::Value(UUIDOID, message_id), found.replayed); });
}

// With the row's lock, until the end of the transaction. Who was too late does not go on to the next copy, as he would keep the
// lock of this one, and the worker wait for him when it fails again.
Letter take(Datum message_id, const char* verb) {
  const bool waits = !has_locked_others();
  const Found found = look_for(message_id);
  if (!found.current) refuse_other(message_id, verb, found);
  const pg::Result locked = lock_letter(message_id, found, waits);
  if (locked.count == 0) {
    const Found now = look_for(message_id);
    if (!now.current) refuse_other(message_id, verb, now);
    if (!waits && strcmp(now.replayed, found.replayed) == 0) refuse_locked(message_id, found);
    refuse_taken(message_id, found);
  }
  note_lock();
  return read_letter(locked[0]);
}

using enqueue::Place;

// The header outbox-resent tells how often. An operator who mends things is not stopped by what is to be mended: the message is
// on the disk already.
Place send(const Letter& letter) {
  enqueue::Message message = letter.message;
  const Datum header =
      DirectFunctionCall1(jsonb_in, CStringGetDatum(psprintf("{\"outbox-resent\": \"%d\"}", letter.resends + 1)));
  message.headers = {message.headers.null ? header : DirectFunctionCall2(jsonb_concat, message.headers.value, header),
                     false};
  const enqueue::Kept kept{DatumGetUUIDP(letter.message_id), letter.enqueued_at, enqueue::Refusal::never};
  return enqueue::insert(message, &kept);
}

struct Sent {
  Letter letter;
  Place place;
};

void note_resent(std::span<const Sent> sent) {
  const auto message_id = [](const Sent& one) { return pg::Value(UUIDOID, one.letter.message_id); };
  const auto replayed = [](const Sent& one) { return pg::Value(TEXTOID, one.letter.replayed); };
  const auto id = [](const Sent& one) { return one.place.id; };
  const auto lane = [](const Sent& one) { return one.place.lane; };
  if (pg::sql("UPDATE outbox._dead_letter d SET id = u.id, lane = u.lane, resent_at = pg_catalog.clock_timestamp(), "
              "resent_by = SESSION_USER, resends = d.resends + 1, blocks = false "
              "FROM unnest($1, $2, $3, $4) AS u (message_id, replayed, id, lane) "
              "WHERE d.message_id = u.message_id AND d.replayed = u.replayed",
              pg::array(sent, message_id), pg::array(sent, replayed), pg::array(sent, id), pg::array(sent, lane))
          .count != sent.size())
    elog(ERROR, "could not note that a dead letter is resent");
}

// The first correction keeps what was enqueued.
void note_corrected(const Letter& letter) {
  const enqueue::Message& message = letter.message;
  pg::sql(
      "UPDATE outbox._dead_letter SET topic = $3, key = $4, payload = $5, corrected = true, "
      "original_topic = CASE WHEN corrected THEN original_topic ELSE topic END, "
      "original_key = CASE WHEN corrected THEN original_key ELSE key END, "
      "original_payload = CASE WHEN corrected THEN original_payload ELSE payload END "
      "WHERE message_id = $1 AND replayed = $2",
      pg::Value(UUIDOID, letter.message_id), pg::Value(TEXTOID, letter.replayed), pg::Value(TEXTOID, message.topic),
      pg::Value(BYTEAOID, message.key.value, message.key.null),
      pg::Value(BYTEAOID, message.payload.value, message.payload.null));
}

bool correct_letter(Letter* letter, Jsonb* corrections) {
  Subject subject{"correcting", text_of(letter->message_id), TextDatumGetCString(letter->message.topic)};
  return pg::with_context(name_subject, &subject, [&] { return correct(&letter->message, corrections); });
}

Datum resend(PG_FUNCTION_ARGS) {
  require_message_id(fcinfo);
  PreventCommandIfReadOnly("outbox.resend()");
  Letter letter = take(PG_GETARG_DATUM(0), "sent again");
  const bool corrected = !PG_ARGISNULL(1) && correct_letter(&letter, PG_GETARG_JSONB_P(1));
  const Sent sent{letter, send(letter)};
  if (corrected) note_corrected(letter);
  note_resent({&sent, 1});
  PG_RETURN_VOID();
}

// In the order in which they were enqueued. With the active snapshot.
pg::Result read_next(FunctionCallInfo fcinfo, int64 after, int64 most) {
  const auto given = [fcinfo](int argument, Oid type) {
    return pg::Value(type, PG_ARGISNULL(argument) ? 0 : PG_GETARG_DATUM(argument), PG_ARGISNULL(argument));
  };
  return pg::sql(GetActiveSnapshot(),
                 "SELECT " OUTBOX_LETTER ", d.first_id, d.ctid FROM outbox._dead_letter d WHERE " OUTBOX_CURRENT
                 " AND ($1 IS NULL OR d.topic = $1) AND ($2 IS NULL OR d.last_failed_at >= $2) "
                 "AND ($3 IS NULL OR d.last_failed_at < $3) AND ($4 IS NULL OR d.error_code = $4) "
                 "AND d.first_id > $5 ORDER BY d.first_id LIMIT $6",
                 given(topic_arg, TEXTOID), given(since_arg, TIMESTAMPTZOID), given(until_arg, TIMESTAMPTZOID),
                 given(code_arg, INT4OID), after, most);
}

// False: another session has it, or has dealt with it since it was read. FOR UPDATE SKIP LOCKED would keep the lock of a row
// that was changed meanwhile and is not wanted any more, and whoever buries that message again would have to wait for us.
bool lock_read(Relation letters, Datum place, TupleTableSlot* slot) {
  TM_FailureData failure;
  const TM_Result result =
      table_tuple_lock(letters, reinterpret_cast<ItemPointer>(DatumGetPointer(place)), GetActiveSnapshot(), slot,
                       GetCurrentCommandId(false), LockTupleExclusive, LockWaitSkip, 0, &failure);
  ExecClearTuple(slot);
  return result == TM_Ok;
}

// Sends those that are still to be had, and returns how many.
int64 send_read(Relation letters, const pg::Result& read, MemoryContext row) {
  TupleTableSlot* slot = table_slot_create(letters, nullptr);
  auto* sent = static_cast<Sent*>(palloc(sizeof(Sent) * (read.count + 1)));
  std::size_t count = 0;
  for (const pg::Row& its : read) {
    CHECK_FOR_INTERRUPTS();
    if (!lock_read(letters, its.datum(place_column), slot)) continue;
    MemoryContext before = MemoryContextSwitchTo(row);
    const Letter letter = read_letter(its);
    sent[count++] = {letter, send(letter)};
    MemoryContextSwitchTo(before);
    MemoryContextReset(row);
  }
  ExecDropSingleTupleTableSlot(slot);
  if (count > 0) {
    note_lock();
    note_resent({sent, count});
  }
  return static_cast<int64>(count);
}

Datum resend_all(PG_FUNCTION_ARGS) {
  if (!PG_ARGISNULL(most_arg) && PG_GETARG_INT32(most_arg) < 0)
    ereport(
        ERROR,
        (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("max_messages cannot be %d", PG_GETARG_INT32(most_arg)),
         errdetail("It is the largest number of dead letters to be sent again."), errhint("NULL is without a limit.")));
  if (!PG_ARGISNULL(0) && strpbrk(text_to_cstring(PG_GETARG_TEXT_PP(0)), "*%") != nullptr)
    ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                    errmsg("topic \"%s\" is not the name of a topic", text_to_cstring(PG_GETARG_TEXT_PP(0))),
                    errdetail("outbox.resend_all() takes one topic, no prefix."),
                    errhint("SELECT outbox.resend_all(d.topic) FROM (SELECT DISTINCT topic FROM outbox.dead_letters "
                            "WHERE topic LIKE ...) d")));
  PreventCommandIfReadOnly("outbox.resend_all()");
  constexpr int64 at_once = 100;
  MemoryContext some = AllocSetContextCreate(CurrentMemoryContext, "outbox resend", ALLOCSET_DEFAULT_SIZES);
  MemoryContext row = AllocSetContextCreate(CurrentMemoryContext, "outbox resend row", ALLOCSET_DEFAULT_SIZES);
  MemoryContext before = MemoryContextSwitchTo(some);
  const int64 most = PG_ARGISNULL(most_arg) ? PG_INT64_MAX : PG_GETARG_INT32(most_arg);
  Relation letters = table_open(pg::relation_oid("_dead_letter"), RowExclusiveLock);
  int64 last = -1;
  int64 sum = 0;
  for (bool more = true; more && sum < most;) {
    const int64 wanted = Min(at_once, most - sum);
    // Until the rows are locked it keeps their places from being used again.
    PushActiveSnapshot(GetTransactionSnapshot());
    const pg::Result read = read_next(fcinfo, last, wanted);
    more = static_cast<int64>(read.count) == wanted;
    if (read.count > 0) last = read[read.count - 1].int8(first_id_column);
    sum += send_read(letters, read, row);
    PopActiveSnapshot();
    MemoryContextReset(some);
  }
  MemoryContextSwitchTo(before);
  table_close(letters, NoLock);
  PG_RETURN_INT64(sum);
}

void require_reason(FunctionCallInfo fcinfo) {
  const char* given = PG_ARGISNULL(1) ? "" : text_to_cstring(PG_GETARG_TEXT_PP(1));
  if (given[strspn(given, " \t\r\n")] != '\0') return;
  ereport(ERROR, (errcode(PG_ARGISNULL(1) ? ERRCODE_NULL_VALUE_NOT_ALLOWED : ERRCODE_INVALID_PARAMETER_VALUE),
                  errmsg("reason for discarding message \"%s\" must not be %s", text_of(PG_GETARG_DATUM(0)),
                         PG_ARGISNULL(1) ? "null" : "empty"),
                  errdetail("A message that is discarded is never sent."),
                  errhint("Say why, for those who look for it later.")));
}

Datum discard(PG_FUNCTION_ARGS) {
  require_message_id(fcinfo);
  require_reason(fcinfo);
  PreventCommandIfReadOnly("outbox.discard()");
  const Letter letter = take(PG_GETARG_DATUM(0), "discarded");
  pg::sql(
      "UPDATE outbox._dead_letter SET discarded_at = pg_catalog.clock_timestamp(), discarded_by = SESSION_USER, "
      "discard_reason = $3, blocks = false WHERE message_id = $1 AND replayed = $2",
      pg::Value(UUIDOID, letter.message_id), pg::Value(TEXTOID, letter.replayed),
      pg::Value(TEXTOID, PG_GETARG_DATUM(1)));
  PG_RETURN_VOID();
}

}  // namespace
}  // namespace outbox::retry

OUTBOX_SERVER_FUNCTION(outbox_resend, outbox::retry::resend);
OUTBOX_SERVER_FUNCTION(outbox_resend_all, outbox::retry::resend_all);
OUTBOX_SERVER_FUNCTION(outbox_discard, outbox::retry::discard);
