#include "receive/ack/compensations.hpp"

#include <algorithm>

#include "base/process/transaction.hpp"
#include "receive/ack/answer_handler.hpp"
#include "receive/call/calls.hpp"
#include "receive/call/crash_mark.hpp"
#include "receive/call/lock_wait.hpp"

namespace outbox::consume {

namespace {

using namespace std::chrono_literals;

constexpr int timeout_ms = 10'000;
constexpr int lock_wait_ms = 100;

struct Due {
  std::string message_id;
  std::string consumer;
};

// Server code.
void call_function(const Due& due) {
  static pg::Statement begin{"SELECT * FROM outbox._begin_compensation($1::uuid, $2)"};
  enum Column : int { stored = 1, role_id, message_id, topic, key, state, error_code };
  lock_wait::limit(lock_wait_ms);
  for (const pg::Row& row : begin(due.message_id.c_str(), due.consumer.c_str())) {
    Handler handler = checked_handler(row.value(stored), row.value(role_id), Handler::Of::missing_acks);
    handler.begin();
    pg::lift_restriction();
    enable_timeout_after(STATEMENT_TIMEOUT, timeout_ms);
    call_for_answer(handler, {.message_id = row.value(message_id),
                              .consumer = due.consumer.c_str(),
                              .topic = row.value(topic),
                              .noted_key = row.value(key),
                              .state = row.value(state),
                              .error_code = row.value(error_code)});
    handler.finish();
  }
  lock_wait::raise_if_ended();
  end_of_calls();
}

void compensate(const Due& due) {
  try {
    lock_wait::forget();
    crash_mark::set_for_compensation(due.message_id);
    const process::Transaction transaction(true);
    pg::call([&] { call_function(due); });
    transaction.commit();
    crash_mark::clear();
  } catch (const pg::ErrorInFlight&) {
    crash_mark::clear();
    const Failure failure = Failure::of_error_in_flight();
    const char* reason =
        failure.is_of_lock() ? "it has given way to the lock of another transaction" : failure.reason.c_str();
    pg::recover(false);
    pg::call([] { end_of_calls(); });
    const process::Transaction transaction(true);
    pg::call([&] {
      pg::sql("SELECT outbox._postpone_compensation($1::uuid, $2, $3)", due.message_id.c_str(), due.consumer.c_str(),
              reason);
    });
    transaction.commit();
  }
}

}  // namespace

// In a transaction. The awaited ends stay until they are reached, since newer ones could run ahead of a busy topic for ever.
void Compensations::follow(const Reader* acks) {
  static pg::Statement has_read{"SELECT outbox._has_read_answers($1::jsonb)"};
  const std::string version = acks ? acks->definition.version : "";
  if (std::exchange(version_, version) != version) {
    awaited_.reset();
    read_until_ = 0;
  }
  if (acks && (!awaited_ || awaited_->offsets.empty())) awaited_ = acks->known_ends();
  if (!awaited_) return;
  const std::string ends = to_json(awaited_->offsets);
  if (!pg::call([&] { return has_read(ends.c_str())[0].boolean(1); })) return;
  read_until_ = awaited_->asked_at;
  awaited_.reset();
}

void Compensations::turn(std::span<const std::unique_ptr<Reader>> readers) {
  static pg::Statement select{"SELECT * FROM outbox._due_compensations($1)"};
  const auto began = Clock::now();
  if (began < next()) return;
  next_ = began + 1s;
  const auto acks = std::ranges::find_if(readers, [](const auto& reader) {
    return reader->definition.kind != Kind::group && reader->definition.name == "outbox.acks";
  });
  std::vector<Due> all;
  const process::Transaction transaction(true);
  follow(acks == readers.end() ? nullptr : acks->get());
  for (const pg::Row& row :
       pg::call([this] { return select(pg::Value(TIMESTAMPTZOID, TimestampTzGetDatum(read_until_))); }))
    all.push_back({pg::call([&] { return row.text(1); }), pg::call([&] { return row.text(2); })});
  transaction.commit();
  const auto until = Clock::now() + longest_batch;
  for (const Due& due : all)
    if (Clock::now() < until) compensate(due);
  // The subscriptions get as much time, and more while all calls wait for dead answers.
  const Clock::duration took = Clock::now() - began;
  next_ = all.empty() ? std::max(next_, began + 10 * took) : began + 2 * took;
}

}  // namespace outbox::consume
