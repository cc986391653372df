#include "receive/call/batch.hpp"

#include <algorithm>

#include "base/citus/citus.hpp"
#include "base/pg/role.hpp"
#include "base/process/transaction.hpp"
#include "receive/call/consumed.hpp"
#include "receive/call/crash_mark.hpp"
#include "receive/call/hold.hpp"
#include "receive/call/lock_wait.hpp"
#include "receive/call/table_writer.hpp"
#include "receive/fetch/arguments.hpp"

namespace outbox::consume {

using kafka::Record;

Batch::Outcome Batch::run(std::chrono::milliseconds lock_wait) {
  try {
    return call_and_commit(lock_wait);
  } catch (const pg::ErrorInFlight&) {
    crash_mark::clear();
    consumed.reset();
    // No record is to blame, so the subscription waits without spending attempts.
    if (std::exchange(has_refused_loop, false)) {
      pg::call([] { end_of_calls(); });
      throw;
    }
    if (lock_wait::was_ended() || stage_ == Stage::plain_acks || (stage_ != Stage::ours && called_ > 0)) return fail();
    if (stage_ == Stage::mirror) pg::call([] { end_of_calls(); });
    throw;
  }
}

Batch::Outcome Batch::call_and_commit(std::chrono::milliseconds lock_wait) {
  lock_wait::forget();
  const process::Transaction transaction(true);
  pg::call([lock_wait] { lock_wait::limit(static_cast<int>(lock_wait.count())); });
  const bool is_locked = lock();
  if (is_locked) {
    pg::call([] { citus::begin_on_all_nodes(); });
    source_ == Source::inbox ? retry_stored() : consume_fetched();
    citus::end_on_all_nodes();
  }
  transaction.commit();
  if (has_news_) tell_of_failure();
  if (!is_locked) return {End::locked};
  return {End::committed, source_ == Source::inbox ? 0 : done_, has_retried_, awaits_description_};
}

void Batch::consume_fetched() {
  if (deduplicates_) ids_.look_up(records_, most_);
  if (subscription_.name == subscription_of_answers) store_plain_acks();
  if (inbox_)
    call_or_store();
  else if (handler_->is_mirror())
    write_to_mirror();
  else
    call_for_each();
  store();
}

bool Batch::lock() {
  static pg::Statement select{"SELECT * FROM outbox._begin_batch($1::uuid)"};
  enum Column : int { handler = 1, timeout_ms, deduplicate, batch_size, partition, next };
  if (subscription_.kind == Kind::mirror && !pg::call([this] { return hold::keep_away(subscription_.name.c_str()); }))
    return false;
  const pg::Result rows = pg::call([this] { return select(subscription_.version.c_str()); });
  if (rows.count == 0) return false;
  for (const pg::Row& row : rows)
    positions_[row.int4(partition)] = {row.int8(next), static_cast<std::size_t>(row.int4(batch_size))};
  // After a crash the records of that partition go one by one, and those of the others do not.
  if (source_ == Source::inbox) most_ = std::min<std::size_t>(most_, rows[0].int4(batch_size));
  for (std::size_t i = 0; i < most_ && source_ == Source::kafka; i++)
    if (const auto found = positions_.find(records_[i].partition); found != positions_.end())
      most_ = std::min(most_, std::max(i, found->second.batch_size));
  timeout_ms_ = rows[0].int4(timeout_ms);
  deduplicates_ = rows[0].boolean(deduplicate);
  if (subscription_.kind != Kind::programs)
    handler_ = pg::call([&rows] { return Handler(rows[0].datum(handler, RECORDOID)); });
  return true;
}

// A record in the inbox may hold up its key. An error halves the batch, and a single record takes the usual way.
void Batch::store_plain_acks() {
  static pg::Statement may_store{"TABLE outbox._takes_plain_acks"};
  static pg::Statement store{"SELECT unnest(outbox._store_plain_acks($1, $2, $3))"};
  if (inbox_ && !inbox_->room().is_empty()) return;
  std::vector<const Record*> fresh;
  for (std::size_t i = 0, bytes = 0; i < most_ && bytes < most_bytes; i++) {
    const auto position = positions_.find(records_[i].partition);
    if (records_[i].is_end || position == positions_.end() || records_[i].offset < position->second.next) continue;
    fresh.push_back(&records_[i]);
    bytes += records_[i].payload.value_or("").size();
  }
  if (fresh.size() < 2 || !pg::call([] { return may_store().count > 0; })) return;
  stage_ = Stage::plain_acks;
  crash_mark::set(subscription_.version, *fresh.back());
  const pg::Result places = pg::call([&] {
    return store(pg::array(fresh, [](const Record* one) { return bytea_of(one->key); }),
                 pg::array(fresh, [](const Record* one) { return bytea_of(one->payload); }),
                 pg::array(fresh, [](const Record* one) { return headers_of(*one); }));
  });
  for (const pg::Row& row : places) plain_acks_.insert(fresh.at(static_cast<std::size_t>(row.int8(1) - 1)));
  crash_mark::clear();
  stage_ = Stage::ours;
}

// Also moves the position. A partition that was started again after an error may bring records that have been here.
bool Batch::is_new(const Record& record) {
  const auto found = positions_.find(record.partition);
  if (found == positions_.end() || (record.offset < found->second.next && !record.is_anchor)) return false;
  found->second.next = std::max(found->second.next, record.next());
  found->second.has_moved = true;
  if (record.is_end) return false;
  found->second.last = &record;
  if (record.is_filtered && !record.is_anchor) filtered_++;
  return !record.is_filtered && (!deduplicates_ || ids_.take(record));
}

void Batch::begin_calls() const {
  handler_->begin();
  pg::call([this] {
    pgstat_report_activity(STATE_RUNNING, psprintf("subscription \"%s\"", subscription_.name.c_str()));
    pg::lift_restriction();
  });
}

void Batch::end_calls() {
  pg::call([this] {
    handler_->finish();
    lock_wait::raise_if_ended();
    end_of_calls();
  });
  crash_mark::clear();
  stage_ = Stage::ours;
}

void Batch::call_for_each() {
  begin_calls();
  Calls calls(subscription_, *handler_, timeout_ms_);
  stage_ = Stage::calls;
  for (; done_ < most_ && ids_.doubtful_bytes() < most_bytes && calls.may_go_on(); done_++) {
    if (!is_new(records_[done_])) continue;
    called_++;
    calls.call({.record = &records_[done_], .is_applied = plain_acks_.contains(&records_[done_])});
  }
  stage_ = Stage::deferred_triggers;
  end_calls();
}

std::vector<const Record*> Batch::take_new() {
  positions_before_ = positions_;
  std::vector<const Record*> fresh;
  for (std::size_t bytes = 0; done_ < most_ && bytes + ids_.doubtful_bytes() < most_bytes; done_++) {
    if (!is_new(records_[done_])) continue;
    fresh.push_back(&records_[done_]);
    bytes += records_[done_].payload.value_or("").size();
  }
  return fresh;
}

// The crash mark is on the last record, so that after a crash all of them are written one by one.
void Batch::write_to_mirror() {
  const std::vector<const Record*> fresh = take_new();
  begin_calls();
  stage_ = Stage::mirror;
  if (!fresh.empty()) crash_mark::set(subscription_.version, *fresh.back());
  const std::unique_ptr<TableWriter> mirror = open_table_writer(
      subscription_.name.c_str(), *handler_, {timeout_ms_, longest_batch, !subscription_.registry.empty()});
  const TableWriter::Applied applied = mirror->apply(fresh);
  if (applied.done < fresh.size()) take_back_from(*fresh[applied.done]);
  const std::size_t retried = done_ == records_.size() ? mirror->retry_dead() : 0;
  end_calls();
  called_ = static_cast<std::int64_t>(applied.done - applied.dead + retried);
  has_retried_ = retried > 0 && subscription_.kind == Kind::mirror;
  awaits_description_ = applied.awaits_description;
  has_news_ = applied.dead > 0 || applied.has_stopped;
}

// Undoes what take_new() has noted for this record and those after it.
void Batch::take_back_from(const Record& record) {
  positions_ = positions_before_;
  ids_.take_back_all();
  filtered_ = 0;
  for (done_ = 0; &records_[done_] != &record; done_++) is_new(records_[done_]);
}

void Batch::store() {
  ids_.store();
  if (!ids_.doubtful().empty()) {
    has_news_ = true;
    if (inbox_) inbox_->note_stored(ids_.doubtful().size(), ids_.doubtful_bytes());
  }
  move_positions();
}

void Batch::move_positions() {
  static pg::Statement move{"SELECT outbox._end_batch($1, $2, $3, $4, $5, $6, $7, $8, $9)"};
  const auto stays = [](const auto& position) { return !position.second.has_moved; };
  if (!std::ranges::all_of(positions_, stays)) std::erase_if(positions_, stays);  // An empty pg::array has no type.
  pg::call([this] {
    const char* name = subscription_.name.c_str();
    const pg::Value partitions = pg::array(positions_, [](const auto& position) { return position.first; });
    const pg::Value nexts = pg::array(positions_, [](const auto& position) { return position.second.next; });
    const auto of_last = [this](auto part) {
      return pg::array(positions_, [part](const auto& position) -> std::int64_t {
        return position.second.last ? std::invoke(part, position.second.last) : -1;
      });
    };
    move(name, partitions, nexts, called_, ids_.repeats(), of_last(&Record::offset), of_last(&Record::fingerprint),
         of_last(&Record::timestamp_ms), filtered_);
  });
}

// A deferred trigger does not tell which record it has failed for, nor a mirror which row is locked: the batch is halved until it is one.
Batch::Outcome Batch::fail() {
  if (stage_ == Stage::plain_acks) done_ = most_;
  const bool halves = stage_ == Stage::deferred_triggers || stage_ == Stage::plain_acks ||
                      (stage_ == Stage::mirror && lock_wait::was_for_row());
  const std::size_t good = stage_ == Stage::calls ? done_ : halves ? done_ / 2 : 0;
  const Failure failure = Failure::of_error_in_flight();
  pg::recover(false);
  pg::call([] { end_of_calls(); });
  if (good > 0) return {End::failed, good};
  if (failure.is_of_lock()) return {End::blocked};
  return inbox_ ? store_failure(failure) : count_attempt(failure.reason.c_str(), failure.sqlstate);
}

Batch::Outcome Batch::count_attempt(const char* reason, int sqlstate) {
  static pg::Statement note{"SELECT outbox._note_failed_record($1::uuid, $2, $3, $4, $5, $6, $7, $8, $9)"};
  const process::Transaction transaction(true);
  const bool dead = pg::call([&] {
    log_failure(subscription_, records_[0], sqlstate);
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
