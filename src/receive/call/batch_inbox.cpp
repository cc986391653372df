// The part of a batch that deals with the inbox (inbox/store.sql). C++ code.
#include <algorithm>

#include "base/pg/error.hpp"
#include "receive/call/batch.hpp"
#include "receive/fetch/arguments.hpp"
#include "receive/inbox/front.hpp"

namespace outbox::consume {

namespace {

// Server code, like the next three.
pg::Value code_of(const Call& one) {
  return static_cast<const char*>(one.failure ? unpack_sql_state(one.failure->sqlstate) : nullptr);
}
pg::Value reason_of(const Call& one) { return one.failure ? one.failure->reason.c_str() : nullptr; }
pg::Value record_id_of(const Call& one) { return one.stored->value(retry_column::record_id); }
pg::Value key_of(const kafka::Record* record) { return bytea_of(record->key); }

template <class Predicate>
std::vector<Call> those_of(std::span<const Call> calls, Predicate predicate) {
  std::vector<Call> found;
  std::ranges::copy_if(calls, std::back_inserter(found), predicate);
  return found;
}

bool has_failed(const Call& one) { return one.failure.has_value(); }

Keys held_keys(const Definition& subscription, const std::vector<const kafka::Record*>& records) {
  static pg::Statement select{"SELECT outbox._held_keys($1, $2)"};
  Keys held;
  if (subscription.ordering != Ordering::key) return held;
  for (const pg::Row& row : pg::call([&] { return select(subscription.name.c_str(), pg::array(records, key_of)); }))
    held.insert(pg::call([&row] { return row.bytes(1); }));
  return held;
}

// Returns their bytes, as the inbox counts them.
std::size_t store_in_inbox(const Definition& subscription, const std::vector<Call>& calls) {
  static pg::Statement store{"SELECT outbox._store_in_inbox($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)"};
  enum Part : std::size_t { partition = 1, offset, key, payload, headers, timestamp };
  std::vector<std::array<pg::Value, record_arguments>> records;
  std::size_t bytes = 0;
  for (const Call& one : calls) {
    const auto& parts = records.emplace_back(pg::call([&] { return arguments_of(subscription.topic, *one.record); }));
    for (const Part part : {key, payload, headers})
      if (!parts[part].null) bytes += VARSIZE(DatumGetPointer(parts[part].datum));
  }
  pg::call([&] {
    const auto all = [&records](Part part) {
      return pg::array(records, [part](const auto& parts) { return parts[part]; });
    };
    store(subscription.name.c_str(), all(partition), all(offset), all(key), all(payload), all(headers), all(timestamp),
          pg::array(calls, [](const Call& one) { return one.record->fingerprint(); }), pg::array(calls, code_of),
          pg::array(calls, reason_of));
  });
  return bytes;
}

// Calls a function of inbox/rewind.sql.
void tell_rewound(const char* function, const Definition& subscription, std::span<const kafka::Record* const> records) {
  pg::call([&] {
    pg::sql(psprintf("SELECT outbox.%s($1, $2, $3, $4)", function), subscription.name.c_str(),
            pg::array(records, &kafka::Record::partition), pg::array(records, &kafka::Record::offset),
            pg::array(records, &kafka::Record::fingerprint));
  });
}

// It has what Calls needs beside the arguments, and lasts as long as the row.
kafka::Record record_in(const pg::Row& row) {
  const auto bytes = [&row](int column) {
    return row.is_null(column) ? std::nullopt : std::optional(pg::call([&] { return row.bytes(column); }));
  };
  kafka::Record record;
  record.partition = row.int4(retry_column::partition);
  record.offset = row.int8(retry_column::offset);
  record.key = bytes(retry_column::key);
  record.payload = bytes(retry_column::payload);
  record.headers.push_back({kafka::id_header, bytes(retry_column::message_id)});
  return record;
}

}  // namespace

// Leaves only the calls that are decided. Their records are among `all`, by which done_ counts.
void Batch::call_in_groups(std::vector<Call>& calls, Keys held, const std::deque<kafka::Record>& all) {
  const auto place_of = [&all](const kafka::Record* record) -> std::size_t {
    return std::ranges::find(all, record, [](const kafka::Record& one) { return &one; }) - all.begin();
  };
  first_called_ = {calls[0].record->partition, calls[0].record->offset};
  if (failed_before_ && failed_before_->record == first_called_) calls[0].failure = failed_before_->failure;
  begin_calls();
  Calls function(subscription_, *handler_, timeout_ms_);
  stage_ = Stage::calls;
  called_ = std::ssize(calls);
  try {
    calls.resize(function.call_in_groups(calls, std::move(held), !inbox_->room().is_empty()));
  } catch (const pg::ErrorInFlight&) {
    done_ = function.current() ? place_of(function.current()) : 0;
    throw;
  }
  const std::size_t taken = std::exchange(done_, place_of(calls.back().record) + 1);
  stage_ = Stage::deferred_triggers;
  end_calls();
  done_ = taken;
  report_first_failure(calls);
}

// One line for a batch, since a bad deploy can fail thousands of records in a second.
void Batch::report_first_failure(std::span<const Call> calls) {
  static pg::Statement note{
      "UPDATE outbox._subscription SET last_error = format('partition %s, offset %s: %s', $2, $3, $4), last_error_at = "
      "now() WHERE name = $1"};
  const auto first = std::ranges::find_if(calls, has_failed);
  if (first == calls.end()) return;
  has_news_ = true;
  pg::call([&] {
    log_failure(subscription_, *first->record, first->failure->sqlstate);
    note(subscription_.name.c_str(), first->record->partition, first->record->offset, reason_of(*first));
  });
}

void Batch::call_or_store() {
  static pg::Statement is_rewinding{"SELECT outbox._is_rewinding($1)"};
  const std::vector<const kafka::Record*> fresh = take_new();
  if (fresh.empty()) return;
  const bool has_rewound = pg::call([this] { return is_rewinding(subscription_.name.c_str())[0].boolean(1); });
  if (has_rewound) {
    std::vector<const kafka::Record*> to_store = ids_.doubtful();
    to_store.insert(to_store.end(), fresh.begin(), fresh.end());
    tell_rewound("_release_passed", subscription_, to_store);
  }
  std::vector<Call> calls;
  calls.reserve(fresh.size());
  for (const kafka::Record* record : fresh)
    calls.push_back({.record = record, .is_applied = plain_acks_.contains(record)});
  if (handler_) call_in_groups(calls, held_keys(subscription_, fresh), records_);
  if (calls.size() < fresh.size()) take_back_from(*fresh[calls.size()]);
  called_ = std::ssize(calls);
  if (has_rewound) tell_rewound("_drop_reread", subscription_, std::span(fresh).first(calls.size()));
  if (handler_) std::erase_if(calls, std::mem_fn(&Call::is_finished));
  if (!calls.empty()) inbox_->note_stored(calls.size(), store_in_inbox(subscription_, calls));
}

void Batch::retry_stored() {
  static pg::Statement take{"SELECT * FROM outbox._begin_retries($1, $2, $3, $4, $5)"};
  static pg::Statement finish{"SELECT outbox._drop_from_inbox($1)"};
  static pg::Statement fail{"SELECT outbox._fail_retries($1, $2, $3, $4)"};
  const char* name = subscription_.name.c_str();
  std::deque<kafka::Record> records;
  std::vector<Call> calls;
  const pg::Result rows = pg::call([&] {
    const Front front = find_front(name);
    return take(name, front.due_at, front.noted_at, static_cast<int32>(most_), static_cast<int64>(most_bytes));
  });
  for (const pg::Row& row : rows) calls.push_back({&records.emplace_back(record_in(row)), &row});
  if (!calls.empty()) call_in_groups(calls, {}, records);
  const std::vector<Call> finished = those_of(calls, &Call::is_finished);
  const std::vector<Call> failed = those_of(calls, has_failed);
  pg::call([&] {
    if (!finished.empty()) finish(pg::array(finished, record_id_of));
    if (!failed.empty())
      fail(name, pg::array(failed, record_id_of), pg::array(failed, code_of), pg::array(failed, reason_of));
  });
  inbox_->note_retried(calls.size());
}

// A deferred trigger has failed for the only record of this batch. Another batch takes the record, and knows that in advance.
Batch::Outcome Batch::store_failure(const Failure& failure) {
  if (failed_before_) return {End::locked};
  Batch again(subscription_, records_, 1, inbox_, source_);
  again.failed_before_ = {first_called_, failure};
  return again.run(std::chrono::milliseconds{20});
}

}  // namespace outbox::consume
