#include "send/deliver/status.hpp"

#include "base/pg/error.hpp"
#include "base/pg/text.hpp"
#include "send/retry/announce.hpp"

namespace outbox::deliver {

using namespace std::chrono_literals;
using shared::WorkerState;

namespace {

constexpr auto trouble_is_over_after = 1s;

bool is_bad(std::optional<WorkerState> state) {
  return state == WorkerState::backing_off || state == WorkerState::unconfigured ||
         state == WorkerState::incompatible || state == WorkerState::awaiting_adoption;
}

}  // namespace

void Status::show_failure(Code code, const char* text, const Which& of) const {
  LWLockAcquire(shared::get()->lock, LW_EXCLUSIVE);
  for (const auto& lane : lanes_) {
    if (!of(*lane)) continue;
    shared::Lane* counters = shared::lane_at(place_.database, lane->number);
    if (strcmp(counters->last_error, text) != 0) counters->last_error_since = GetCurrentTimestamp();
    counters->last_error_code = code;
    pg::copy_text(counters->last_error, text, sizeof counters->last_error);
  }
  LWLockRelease(shared::get()->lock);
}

// Only a dead letter is about one message: a topic that refuses everything does so for thousands.
void Status::show_failure(const claim::Batch& batch, const publish::Outcome& outcome) const {
  const auto is_of_batch = [&batch](const Lane& lane) { return lane.number == batch.lane; };
  if (outcome.kind != publish::Outcome::Kind::refused)
    return show_failure(Code::topic_refusing, outcome.reason.c_str(), is_of_batch);
  const auto& id = batch.origins[batch.index_of(outcome.ticket)].message_id;
  show_failure(Code::message_refused, ("message \"" + retry::id_text(id) + "\": " + outcome.reason).c_str(),
               is_of_batch);
}

bool Status::backs_off_since(const char* why) const { return state_ == WorkerState::backing_off && reason_ == why; }

void Status::back_off(const char* why) {
  state_ = WorkerState::backing_off;
  reason_ = why;
  trouble_told_ = true;
  shared::set_worker_state(place_.slot, WorkerState::backing_off, Code::error, why);
  show_failure(Code::error, why, [](const Lane&) { return true; });
}

std::optional<Status::Clock::time_point> Status::next() const {
  if (!good_since_) return std::nullopt;
  return *good_since_ + trouble_is_over_after;
}

// Not before it has lasted: a producer that is replaced seems to be well until it is refused again.
void Status::say_that_trouble_is_over(bool good) {
  const auto now = Clock::now();
  if (!good || !trouble_told_) {
    good_since_.reset();
    return;
  }
  if (!good_since_) good_since_ = now;
  if (now - *good_since_ < trouble_is_over_after) return;
  trouble_told_ = false;
  pg::call([] { ereport(LOG, (errmsg("outbox worker publishes again"))); });
}

// The first reason may be only what was seen first: that all brokers are down, before one says that it lets nobody in.
void Status::log(const Now& now) {
  constexpr auto between_reasons = 10s;
  if (state_ == now.state && Clock::now() - logged_at_ < between_reasons) return;
  logged_at_ = Clock::now();
  trouble_told_ = true;
  const char* text = now.reason.c_str();
  const char* name = shared::state_name(now.state);
  const int level = now.state == WorkerState::incompatible ? WARNING : LOG;
  pg::call([=] { ereport(level, (errmsg("outbox worker is %s: %s", name, text))); });
}

void Status::show(const Now& now) {
  say_that_trouble_is_over(now.state == WorkerState::running || now.state == WorkerState::idle);
  if (state_ == now.state && reason_ == now.reason) return;
  if (is_bad(now.state)) {
    if (now.of_lanes)
      show_failure(now.code, now.reason.c_str(),
                   [&now](const Lane& lane) { return !now.server || lane.route.server == *now.server; });
    log(now);
  }
  state_ = now.state;
  reason_ = now.reason;
  shared::set_worker_state(place_.slot, now.state, now.code, now.reason.c_str());
}

}  // namespace outbox::deliver
