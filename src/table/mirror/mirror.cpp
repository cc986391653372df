#include "table/mirror/mirror.hpp"

#include <algorithm>

#include "base/pg/error.hpp"
#include "base/pg/role.hpp"
#include "receive/call/hold.hpp"
#include "receive/fetch/arguments.hpp"
#include "table/mirror/failure.hpp"
#include "table/mirror/key_text.hpp"
#include "table/mirror/signs.hpp"

namespace outbox::mirror {

namespace {

// A few bytes of Avro can stand for a large row. A try whose rows take more memory than this fails, and so is halved.
constexpr std::size_t most_of_a_try = std::size_t{16} << 20;

// Server code.
pg::Value keys_in_sql(std::span<const Written> rows) {
  return pg::array(rows, [](const Written& one) { return consume::bytea_of(one.key); });
}

// These two are the ends of table/compare/mirror/written.sql.
void note_written(const Target& target, std::span<const Written> rows) {
  static pg::Statement note{"SELECT outbox._note_written($1, $2)"};
  pg::call([&] { note(pg::oid_value(target.oid), keys_in_sql(rows)); });
}

pg::Result places_of_unwritten(const Target& target, std::span<const Written> rows) {
  static pg::Statement select{"SELECT outbox._places_of_unwritten($1, $2)"};
  return pg::call([&] { return pg::as_owner([&] { return select(pg::oid_value(target.oid), keys_in_sql(rows)); }); });
}

}  // namespace

Mirror::Mirror(const char* subscription, const consume::Handler& handler, Limits limits, For purpose)
    : limits_(limits),
      purpose_(purpose),
      is_repair_(purpose == For::repair),
      target_(subscription),
      reader_(target_),
      attempts_(target_, handler, limits.timeout_ms) {
  target_.skips_equal |= purpose == For::repair;
  // The plan for a small table may read all of it, and that of a partitioned one can take much memory.
  constexpr BlockNumber small = 100;
  target_.keeps_plans = purpose == For::batch && target_.pages > small;
  is_watched_ = target_.is_described() && !pg::call([subscription] {
                  return consume::hold::keep_away(subscription, consume::hold::Kind::watches);
                });
  // A deferred constraint would fail at the commit, which tells no record. A resend is part of its caller's transaction.
  if (target_.has_triggers && purpose != For::resend) pg::call([] { pg::sql("SET CONSTRAINTS ALL IMMEDIATE"); });
}

void Mirror::write(std::span<const Input> inputs, Method method, bool& is_reading) {
  std::vector<Change> changes;
  std::vector<Written> written;
  attempts_.as_table_owner([&] {
    is_reading = true;
    attempts_.with_fixed_formats([&] {
      for (const Input& input : inputs) {
        if (input.is_obsolete || (input.has_former_key && !reader_.has_own_row(input))) continue;
        if (!changes.empty() && attempts_.memory() > most_of_a_try)
          throw Misfit{ERRCODE_PROGRAM_LIMIT_EXCEEDED, "the rows are too large to be written together"};
        changes.push_back(reader_.read(input));
        if (!input.key_hash.empty()) check_same_key(target_, changes.back());
      }
    });
    is_reading = false;
    if (is_repair_ && target_.is_described() && !changes.empty()) leave_out_written(changes);
    // A change of this setting drops all plans of the process.
    if (target_.as_replica && target_.has_triggers)
      pg::call([] { set_setting("session_replication_role", "replica"); });
    const std::vector<const Change*> last = write_changes(target_, changes, method);
    if (target_.has_dead || is_watched_)
      attempts_.with_fixed_formats([&] {
        for (const Change* change : last)
          if (!change->input->unwanted_row) written.push_back({change, key_text(target_, change->values)});
      });
  });
  if (target_.has_dead) overtake_dead(written);
  if (is_watched_ && !written.empty()) note_written(target_, written);
}

// What a repair has planned for these rows is older than what they have now. A dead record knows by itself whether it was
// overtaken.
void Mirror::leave_out_written(std::vector<Change>& changes) {
  if (!changes[0].input->record_id.null) return;
  std::vector<Written> planned;
  attempts_.with_fixed_formats([&] {
    for (const Change& change : changes) planned.push_back({&change, key_text(target_, change.values)});
  });
  std::vector<Change> rest;
  for (const pg::Row& row : places_of_unwritten(target_, planned)) rest.push_back(changes[row.int8(1) - 1]);
  changes = std::move(rest);
}

// A record with an older version than a dead one has not overtaken it.
void Mirror::overtake_dead(std::span<const Written> written) {
  std::vector<Overtaken> found = find_overtaken(target_, written);
  const auto is_newer = [this](const Overtaken& dead) {
    if (!dead.version || dead.by->deletes) return false;
    const int column = target_.version->column;
    return pg::call([&] {
      return target_.version->compare(target_.columns[column].read(dead.version, strlen(dead.version)),
                                      dead.by->values[column]) > 0;
    });
  };
  if (target_.version && !found.empty()) attempts_.as_reader([&] { std::erase_if(found, is_newer); });
  for (const Overtaken& overtaken : found) note_overtaken(target_, overtaken);
}

std::optional<Mirror::Failure> Mirror::try_to_write(std::span<const Input> inputs, Method method) {
  bool is_reading = false;
  ErrorData* error = attempts_.run([&] { write(inputs, method, is_reading); });
  if (!error) {
    subtransactions_++;
    return std::nullopt;
  }
  const bool is_resend = purpose_ == For::resend;
  if (!is_reading && error->sqlerrcode == ERRCODE_QUERY_CANCELED)
    pg::call([this] { raise_timeout(limits_.timeout_ms); });
  // An error from reading quotes only the record, which all who get the error may read.
  if (!is_reading) pg::call([&] { hide_values_of_table(*error, target_.owner, is_resend); });
  const Column* column = reader_.take_failed_column();
  const bool was_comparing = reader_.take_failed_comparison();
  if (!is_fault_of_record(*error, is_reading))
    pg::call([&] { is_resend ? raise_for_caller(*error) : raise_for_all(*error); });
  // A former key that its column refuses is skipped. As a dead record it could be resent when it means the row that lives on.
  if (is_reading && inputs.size() == 1 && inputs[0].has_former_key) return std::nullopt;
  pg::call([&] { explain_failure(*error, column); });
  const bool lacks_schema = is_reading && !column && error->sqlerrcode == ERRCODE_UNDEFINED_OBJECT;
  if (is_reading && inputs[0].may_be_early && !lacks_schema) return Failure{error, Failure::Cause::early};
  if (was_comparing && error->sqlerrcode != ERRCODE_QUERY_CANCELED && purpose_ != For::repair)
    return Failure{error, Failure::Cause::key_mismatch};
  return Failure{error, lacks_schema && !limits_.has_registry ? Failure::Cause::no_registry : Failure::Cause::record};
}

void Mirror::make_dead(const kafka::Record& record, const Input& input, const ErrorData& error) {
  const ErrorData kept = pg::call([&error] {
    ErrorData copy{};
    copy.sqlerrcode = error.sqlerrcode;
    copy.message = pnstrdup(error.message, pg_mbcliplen(error.message, static_cast<int>(strlen(error.message)), 1000));
    copy.hint = error.hint ? pstrdup(error.hint) : nullptr;
    return copy;
  });
  Remains remains;
  for (const bool convert : {true, false}) {
    const auto read = [&] { remains = reader_.remains_of(input, convert); };
    if (target_.appends() || !attempts_.run([&] { attempts_.as_reader(read); })) break;
  }
  // The mirror may have written the row during the repair, and a later try of this record would undo that.
  if (is_repair_ && target_.is_described() && remains.key) {
    const Written planned{nullptr, *remains.key};
    if (places_of_unwritten(target_, {&planned, 1}).count == 0) return;
  }
  store_dead(target_, record, kept, remains);
  target_.has_dead = !target_.appends();
  target_.has_conflicts |= target_.has_dead && is_conflict(kept);
}

void Mirror::stop(const Input& input) const {
  static pg::Statement stop{"SELECT outbox._stop_on_other_key($1, $2, $3)"};
  pg::call([&] { stop(target_.subscription, input.partition, input.offset); });
}

// The inputs end before the records of the next description. Its tombstones may seem to fit, and delete the wrong rows.
std::vector<Input> Mirror::inputs_of(std::span<const kafka::Record* const> records) const {
  std::vector<Input> inputs;
  inputs.reserve(records.size());
  for (const kafka::Record* record : records) {
    Input input = input_of(*record);
    const bool may_wait = purpose_ == For::batch && target_.is_described() && is_of_capture(input.op);
    if (may_wait && input.time_ms >= target_.rows_until_ms) break;
    input.is_obsolete = input.time_ms < target_.rows_since_ms;
    input.may_be_early = may_wait && input.time_ms >= target_.description.as_of_ms;
    inputs.push_back(std::move(input));
  }
  ask_for_fields(inputs);
  return inputs;
}

// The first record does not fit. If it is not to wait, it is tried again as any mirror would. No repair can correct a row that has no
// key, so a field that lacks its column is never overdue there, and the answer for another misfit does not hold for the rest.
bool Mirror::awaits_description(std::span<Input> rest, const ErrorData& misfit) const {
  static pg::Statement ask{"SELECT * FROM outbox._await_description($1, $2)"};
  enum : int { early_from = 1, is_overdue };
  const pg::Row answer = pg::call([&] { return ask(target_.subscription, rest[0].time_ms)[0]; });
  const bool has_limit = !target_.appends() || misfit.sqlerrcode != ERRCODE_UNDEFINED_COLUMN;
  const bool gives_up = has_limit && answer.boolean(is_overdue);
  const std::span<Input> answered = gives_up && target_.appends() ? rest.first(1) : rest;
  for (Input& input : answered)
    input.may_be_early &= !gives_up && !answer.is_null(early_from) && input.time_ms >= answer.int8(early_from);
  return rest[0].may_be_early;
}

Mirror::Applied Mirror::apply(std::span<const kafka::Record* const> records) {
  std::vector<Input> inputs = inputs_of(records);
  auto until = std::chrono::steady_clock::now() + limits_.batch;
  Applied applied;
  for (std::size_t count = inputs.size(); applied.done < inputs.size() && !applied.has_stopped;) {
    if (applied.done > 0 && (subtransactions_ >= most_subtransactions || until < std::chrono::steady_clock::now()))
      break;
    count = std::min(count, inputs.size() - applied.done);
    const std::optional<Failure> failure = try_to_write({&inputs[applied.done], count}, Method::update);
    if (!failure) {
      applied.done += std::exchange(count, 2 * count);
    } else if (count > 1) {
      count /= 2;
    } else if (failure->cause == Failure::Cause::early) {
      if (awaits_description(std::span(inputs).subspan(applied.done), *failure->error)) inputs.resize(applied.done);
      count = inputs.size();
    } else if (failure->cause == Failure::Cause::no_registry) {
      if (applied.done > 0) break;
      pg::call([&] { raise_no_registry(inputs[0].partition, inputs[0].offset); });
    } else if (failure->cause == Failure::Cause::key_mismatch) {
      stop(inputs[applied.done]);
      applied.has_stopped = true;
    } else {
      make_dead(*records[applied.done], inputs[applied.done], *failure->error);
      applied.done++;
      // The halving has taken its own time. Without new time, a batch of records that all fail would get only one done.
      if (applied.dead++ == 0) until = std::chrono::steady_clock::now() + limits_.batch;
    }
  }
  applied.awaits_description = applied.done == inputs.size() && inputs.size() < records.size();
  note_losses(target_, reader_);
  if (purpose_ == For::batch) note_signs(target_, std::span(inputs).first(applied.done), reader_);
  return applied;
}

void Mirror::remove_rows(std::span<const std::string_view> keys) {
  std::vector<Input> inputs;
  for (const std::string_view key : keys) inputs.emplace_back().unwanted_row = key;
  purpose_ = For::resend;  // An error goes only to the caller.
  if (const std::optional<Failure> failure = try_to_write(inputs, Method::update))
    pg::call([&failure] { raise_for_caller(*failure->error); });
}

// Whether the first `count` records could be written if the rows of the others were gone. Nothing is kept.
bool Mirror::would_fit(std::span<Input> dead, std::size_t count) {
  bool fits = false;
  for (Input& input : dead.subspan(count)) input.gives_way = true;
  attempts_.run([&] {
    bool is_reading = false;
    write(dead, Method::reinsert, is_reading);
    fits = true;
    throw Misfit{ERRCODE_TRANSACTION_ROLLBACK, "the try is not kept"};
  });
  for (Input& input : dead) input.gives_way = false;
  reader_.take_failed_column();
  reader_.take_failed_comparison();
  failed_retries_++;
  return fits;
}

void Mirror::resend(const pg::Value& record_id) {
  if (const std::optional<Failure> failure = try_to_write(load_dead(target_, record_id), Method::update))
    pg::call([&failure] { raise_for_caller(*failure->error); });
  note_losses(target_, reader_);
}

}  // namespace outbox::mirror
