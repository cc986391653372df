#include "send/deliver/worker.hpp"

#include <algorithm>

#include "base/net/heap.hpp"
#include "base/pg/error.hpp"
#include "settings.hpp"

namespace outbox::deliver {

using shared::WorkerState;

namespace {

long ms_until(std::chrono::steady_clock::time_point when) {
  const auto left = std::chrono::ceil<std::chrono::milliseconds>(when - std::chrono::steady_clock::now()).count();
  return std::max<long>(left, 0);
}

}  // namespace

Worker::Worker(const process::Place& place)
    : place_(place),
      lanes_(place, &dead_keys_),
      topics_(situation_, servers_, place.process == 0),
      schedule_(place.database),
      withdrawals_(lanes_, in_flight_, place.process == 0),
      reader_(place, log_, lanes_, in_flight_, servers_, withheld_, pauses_),
      parked_(dead_keys_, lanes_, in_flight_, servers_),
      progress_(place, log_, lanes_),
      status_(place, lanes_) {
  if (pg_atomic_exchange_u32(&place.slot->may_be_sending, 1) != 0) abandoned_at_ = Clock::now();
}

// A paused worker reads on while there are withdrawn messages, so that its cursors pass them and they stop counting as pending.
bool Worker::only_counts() const {
  return !situation_.may_publish() && !(situation_.state == WorkerState::paused && withdrawals_.any());
}

bool Worker::may_read() const {
  if (finishing_since_) return false;
  // As long as a paused worker does not read, Worker::told stays set and commits do not wake it.
  if (only_counts()) return situation_.state == WorkerState::paused && !reader_.all_have_unread();
  const auto has_room = [this](const auto& lane) { return in_flight_.has_room(*lane, lanes_.size()); };
  return lanes_.empty() || std::ranges::any_of(lanes_, has_room);
}

bool Worker::idle() const {
  return in_flight_.empty() && std::ranges::all_of(lanes_, [](const auto& lane) { return lane->idle(); });
}

long Worker::sleep_ms() const {
  if (room_made_) return 0;
  const auto now = Clock::now();
  Clock::time_point wake = now + std::chrono::minutes(1);
  const auto at = [&wake](std::optional<Clock::time_point> when) { wake = std::min(wake, when.value_or(wake)); };
  at(servers_.next_poll());
  at(standbys_.next());
  at(leases_.next());
  at(clusters_.next());
  at(status_.next());
  at(reach_.next());
  if (retry_at_ > now) return ms_until(std::min(wake, retry_at_));
  if (process::control_changed || is_asked_to_hold() || next_reload_ <= now) return 0;
  at(next_reload_);
  at(heartbeat_.next());
  at(schedule_.next());
  at(topics_.next());
  at(withdrawals_.next());
  if (reader_.is_wanted() && may_read()) at(next_read());
  for (const auto& lane : lanes_)
    if (lane->late_at() > now && InFlight::fills_its_part(*lane, lanes_.size())) at(lane->late_at());
  at(progress_.next());
  if (may_send_parked()) at(parked_.next(now));
  return ms_until(wake);
}

bool Worker::turn(bool woken) {
  // Whoever has news sets Worker::told, so the latch or a timeout alone is no reason for a snapshot.
  if (woken) reader_.go_on();
  stop_without_lease();
  if (lanes_.is_outdated() || is_asked_to_hold()) process::control_changed = true;
  if (retry_at_ <= Clock::now()) {
    if (process::control_changed || next_reload_ <= Clock::now()) reload();
    if (place_.process == 0 && update_.try_if_due(situation_)) {
      // The update has ended our other processes. This one ends as for SIGTERM, so it first writes its progress.
      ShutdownRequestPending = 1;
      return true;
    }
    // The first reload may only have let go of the old lanes.
    if (process::control_changed && !situation_.extension_gone) reload();
    if (situation_.extension_gone) return false;
    heartbeat_.turn(servers_.find({}));
    schedule_.release_if_due();
    withdrawals_.forget_if_due();
    read();
    topics_.inspect_if_due();
    for (const std::string& topic : withheld_.take_changed())
      for (const auto& lane : lanes_) lane->parking().works(topic);
  }
  if (retry_at_ <= Clock::now() && may_send_parked() && parked_.send(reader_.is_wanted())) reader_.want();
  if (retry_at_ <= Clock::now()) withdrawals_.check_batches(outcomes_without_kafka_);
  hand_over();
  take_reports();
  stop_without_cluster();
  if (retry_at_ <= Clock::now()) {
    write_progress(false);
    topics_.answer();
    heartbeat_.begin_if_due(servers_.find({}));
    lanes_.give_up_left();
    progress_.tell_maintenance();
    failures_ = 0;
  }
  if (in_flight_.has_grown() && idle()) give_back_memory();
  servers_.write_log();
  reach_.show(servers_.find({}));
  if (!process::control_changed) status_.show(state_now());  // else not known for sure before the next reload
  return true;
}

void Worker::read() {
  if (open_wanted_segment(place_.database)) {
    process::control_changed = true;
    SetLatch(MyLatch);
  }
  const std::uint32_t wish = progress_.wish();
  if (progress_.has_wish() && situation_.may_publish()) reader_.want();
  if (!reader_.is_wanted() || !may_read() || next_read() > Clock::now()) return;
  reader_.read(only_counts());
  process::control_changed |= pauses_.are_outdated();
  if (situation_.may_publish()) progress_.fulfil(wish);
}

void Worker::write_progress(bool all) {
  if (progress_.write(all)) return;
  drop_lanes();
  process::control_changed = true;
}

void Worker::back_off(const char* why) {
  if (lanes_.has_half_a_claim()) drop_lanes();
  const int step = std::min(failures_++, 7);
  const long base_ms = std::min(250L << step, 30'000L);
  const long jitter_ms = static_cast<long>(Clock::now().time_since_epoch().count() % (base_ms / 2));
  retry_at_ = Clock::now() + std::chrono::milliseconds(base_ms / 2 + jitter_ms);
  process::control_changed = true;
  status_.back_off(why);
}

// A request that Kafka has not answered can arrive after its producer is gone. A relay then does not hand over.
void Worker::finish() {
  for (const auto& connection : servers_) connection->finish();
  heartbeat_.finish();
  apply_outcomes();
  for (const auto& connection : servers_) hand_over_again(*connection);
  const auto lease = std::chrono::milliseconds(settings::source_timeout);
  if (!abandoned_at_ || *abandoned_at_ + lease < Clock::now()) pg_atomic_write_u32(&place_.slot->may_be_sending, 0);
  write_progress(true);
}

// What an operator sees of the process between two rushes is what it needs then.
void Worker::give_back_memory() {
  in_flight_.give_back_memory();
  servers_.give_back_memory();
  net::trim_heap();
}

Status::Now Worker::state_now() const {
  if (!situation_.may_publish()) return {situation_.state, situation_.code, situation_.reason};
  const auto [health, server] = servers_.show_health(lanes_);
  if (health.state == kafka::Health::State::unconfigured)
    return {WorkerState::unconfigured, health.code, health.reason, server};
  if (health.state == kafka::Health::State::backing_off)
    return {WorkerState::backing_off, health.code, health.reason, server};
  if (const char* reason = heartbeat_.reason()) return {WorkerState::backing_off, Code::other_server, reason};
  if (auto reason = standbys_.reason())
    return {WorkerState::backing_off, Code::waiting_for_standby, *std::move(reason)};
  if (!lanes_.out_of_reach().empty())
    return {WorkerState::backing_off, Code::max_lanes, lanes_.out_of_reach(), std::nullopt, false};
  const WorkerState state = idle() ? WorkerState::idle : WorkerState::running;
  if (!health.reason.empty()) return {state, health.code, health.reason};
  if (situation_.code == Code::update_needed && !update_.failure().empty())
    return {state, situation_.code, "the update of the extension fails: " + update_.failure()};
  if (const char* warning = standbys_.warning()) return {state, Code::standby_gone, warning};
  return {state, situation_.code, situation_.reason};
}

}  // namespace outbox::deliver
