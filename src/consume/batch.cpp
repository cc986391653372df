#include "consume/batch.hpp"

#include "consume/arguments.hpp"
#include "process/transaction.hpp"

namespace outbox::consume {

namespace {

using kafka::Fetched;

// Other subscriptions wait meanwhile, and so does whoever needs a row that the function has locked.
constexpr std::chrono::milliseconds longest{100};

// Server code.
pg::Value id_value(const Fetched* record) { return bytea_of(id_of(*record)); }

// Server code. What a function leaves in the session, also when it fails.
void end_of_calls() {
  disable_timeout(STATEMENT_TIMEOUT, false);
  QueryCancelPending = false;
  DropAllPreparedStatements();
  LockReleaseSession(USER_LOCKMETHOD);
  pgstat_report_activity(STATE_IDLE, nullptr);
}

}  // namespace

Batch::Outcome Batch::run() {
  const process::Transaction transaction(true);
  std::optional<Handler> handler = lock();
  if (!handler) {
    transaction.commit();
    return {End::locked};
  }
  if (deduplicates_) find_repeats();
  try {
    call_for_each(*handler);
  } catch (const pg::ErrorInFlight&) {
    if (called_ == 0) throw;
    return fail();
  }
  store();
  transaction.commit();
  return {End::committed, done_};
}

std::optional<Handler> Batch::lock() {
  static pg::Statement select{"SELECT * FROM outbox._begin_batch($1::uuid)"};
  enum Column : int { handler = 1, timeout_ms, deduplicate, batch_size, partition, next };
  const pg::Result rows = pg::call([this] { return select(subscription_.version.c_str()); });
  if (rows.count == 0) return std::nullopt;
  for (const pg::Row& row : rows) next_[row.int4(partition)] = row.int8(next);
  timeout_ms_ = rows[0].int4(timeout_ms);
  deduplicates_ = rows[0].boolean(deduplicate);
  most_ = std::min(most_, static_cast<std::size_t>(rows[0].int4(batch_size)));
  return pg::call([&rows] { return Handler(rows[0].datum(handler)); });
}

// A record whose id is stored with its own offset is no repeat: an operator has gone back with outbox.seek().
void Batch::find_repeats() {
  static pg::Statement select{"SELECT * FROM outbox._find_consumed_ids($1, $2)"};
  std::vector<const Fetched*> with_id;
  for (std::size_t i = 0; i < most_; i++)
    if (!id_of(records_[i]).empty()) with_id.push_back(&records_[i]);
  if (with_id.empty()) return;
  for (const pg::Row& row :
       pg::call([&] { return select(subscription_.name.c_str(), pg::array(with_id, id_value)); })) {
    const Fetched* record = with_id.at(static_cast<std::size_t>(row.int8(1) - 1));
    stored_ids_.insert(id_of(*record));
    if (record->partition != row.int4(2) || record->offset != row.int8(3)) repeats_.insert(record);
  }
}

// Also moves the position. A partition that was started again after an error may bring records that have been here.
bool Batch::is_new(const Fetched& record) {
  std::int64_t& next = next_.at(record.partition);
  if (record.offset < next) return false;
  next = record.next();
  if (record.is_end) return false;
  const std::string_view id = id_of(record);
  if (!deduplicates_ || id.empty()) return true;
  if (repeats_.contains(&record) || !ids_.insert(id).second) return false;
  if (!stored_ids_.contains(id)) with_new_id_.push_back(&record);
  return true;
}

void Batch::call_for_each(Handler& handler) {
  handler.begin();
  MemoryContext of_call = pg::call([this] {
    pgstat_report_activity(STATE_RUNNING, psprintf("subscription \"%s\"", subscription_.name.c_str()));
    SetUserIdAndSecContext(GetUserId(), SECURITY_LOCAL_USERID_CHANGE);
    return AllocSetContextCreate(CurrentMemoryContext, "outbox record", ALLOCSET_DEFAULT_SIZES);
  });
  for (const auto until = Clock::now() + longest; done_ < most_ && Clock::now() < until; done_++) {
    if (!is_new(records_[done_])) continue;
    called_++;
    pg::call([&] {
      enable_timeout_after(STATEMENT_TIMEOUT, timeout_ms_);
      MemoryContext before = MemoryContextSwitchTo(of_call);
      handler.call(arguments_of(subscription_.topic, records_[done_]));
      CHECK_FOR_INTERRUPTS();
      MemoryContextSwitchTo(before);
      MemoryContextReset(of_call);
    });
  }
  all_called_ = true;
  pg::call([&handler] {
    handler.finish();
    end_of_calls();
  });
}

void Batch::store() {
  static pg::Statement remember{
      "INSERT INTO outbox._consumed_id (consumed_at, subscription, id, partition, \"offset\") "
      "SELECT now(), $1, unnest($2), unnest($3), unnest($4)"};
  static pg::Statement begins{"SELECT outbox._note_first_record($1, $2, $3)"};
  static pg::Statement move{"SELECT outbox._end_batch($1, $2, $3, $4)"};
  using Next = decltype(next_)::value_type;
  pg::call([this] {
    const char* name = subscription_.name.c_str();
    if (!with_new_id_.empty())
      remember(name, pg::array(with_new_id_, id_value), pg::array(with_new_id_, &Fetched::partition),
               pg::array(with_new_id_, &Fetched::offset));
    for (std::size_t i = 0; i < done_; i++)
      if (records_[i].offset == 0 && !records_[i].is_end) begins(name, records_[i].partition, records_[i].timestamp_ms);
    move(name, pg::array(next_, &Next::first), pg::array(next_, &Next::second), called_);
  });
}

// A deferred trigger does not tell which record it has failed for: the batch is halved until it is one.
Batch::Outcome Batch::fail() {
  const std::size_t good = all_called_ ? done_ / 2 : done_;
  char reason[1024];
  int sqlstate = 0;
  pg::error_message(reason, sizeof reason, &sqlstate);
  pg::recover(good == 0);
  pg::call([] { end_of_calls(); });
  if (good > 0) return {End::failed, good};
  return count_attempt(reason, sqlstate);
}

Batch::Outcome Batch::count_attempt(const char* reason, int sqlstate) {
  static pg::Statement note{"SELECT outbox._note_failed_record($1::uuid, $2, $3, $4, $5, $6, $7, $8, $9)"};
  const process::Transaction transaction(true);
  const bool dead = pg::call([&] {
    const auto [topic, partition, offset, key, payload, headers, time] = arguments_of(subscription_.topic, records_[0]);
    const char* state = unpack_sql_state(sqlstate);
    return note(subscription_.version.c_str(), partition, offset, key, payload, headers, time, state, reason)[0]
        .boolean(1);
  });
  if (dead) {  // its id is stored, too: a repeat must not act while the dead record can be resent
    done_ = 1;
    called_ = 0;
    store();
  }
  transaction.commit();
  tell_of_failure();
  return dead ? Outcome{End::committed, 1} : Outcome{End::waits};
}

}  // namespace outbox::consume
