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

void Compensations::turn(ReadAnswers& answers) {
  static pg::Statement select{"SELECT * FROM outbox._due_compensations($1)"};
  const auto began = Clock::now();
  if (began < next()) return;
  next_ = began + 1s;
  std::vector<Due> all;
  const process::Transaction transaction(true);
  const pg::Value read_until = answers.until();
  for (const pg::Row& row : pg::call([&] { return select(read_until); }))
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
