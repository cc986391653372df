#include "send/deliver/gates/standby_gate.hpp"

#include <algorithm>
#include <thread>
#include <utility>

#include "base/pg/error.hpp"
#include "base/shared/shared.hpp"
#include "settings.hpp"

namespace outbox::deliver {

namespace {

bool waits_for_synchronous_standbys() {
  if (SyncRepStandbyNames == nullptr || SyncRepStandbyNames[0] == '\0') return false;
  return settings::wait_for_standbys == settings::standbys_on ||
         pg_atomic_read_u32(&shared::get()->commits_are_local) == 0;
}

// Server code. Walsenders keep this position up by the rule of synchronous_standby_names, whether or not a commit waits.
XLogRecPtr confirmed_by_synchronous_standbys() {
  LWLockAcquire(SyncRepLock, LW_SHARED);
  const XLogRecPtr confirmed = WalSndCtl->lsn[SYNC_REP_WAIT_FLUSH];
  LWLockRelease(SyncRepLock);
  return confirmed;
}

// Server code. Null if the slot's standby has flushed the position; else what is the matter with the slot.
const char* slot_problem(const char* name, XLogRecPtr position) {
  const char* problem = "does not exist on this server";
  LWLockAcquire(ReplicationSlotControlLock, LW_SHARED);
  if (ReplicationSlot* slot = SearchNamedReplicationSlot(name, false)) {
    SpinLockAcquire(&slot->mutex);
    const XLogRecPtr flushed = slot->data.restart_lsn;
    const bool active = pg::is_active(slot);
    SpinLockRelease(&slot->mutex);
    problem = !SlotIsPhysical(slot) ? "is not a physical slot"
              : flushed >= position ? nullptr
              : active              ? "has a standby that is behind"
                                    : "has no standby connected";
  }
  LWLockRelease(ReplicationSlotControlLock);
  return problem;
}

bool does_setting_decide() {
  return settings::wait_for_standbys == settings::standbys_off || waits_for_synchronous_standbys() ||
         !settings::names_in(settings::standby_slots).empty();
}

// Empty if all standbys have the position.
std::string standby_behind(XLogRecPtr position, const StreamingStandbys& streaming) {
  using standby::State;
  if (settings::wait_for_standbys == settings::standbys_off) return {};
  const auto with_way_out = [](const std::string& reason) {
    return reason +
           ". To wait for no standby, run these one at a time: ALTER SYSTEM SET outbox.wait_for_standbys = off; "
           "SELECT pg_reload_conf();";
  };
  if (streaming.state == State::present && streaming.flushed < position)
    return with_way_out(
        "no standby has confirmed their commits, which is awaited for 30 seconds; see pg_stat_replication");
  if (streaming.state == State::awaited) return with_way_out("the last one has gone, and is awaited for 30 seconds");
  if (waits_for_synchronous_standbys() && pg::call([] { return confirmed_by_synchronous_standbys(); }) < position)
    return "the synchronous standby has not confirmed their commits; see pg_stat_replication, or change "
           "synchronous_standby_names";
  for (const std::string& slot : settings::names_in(settings::standby_slots)) {
    const char* name = slot.c_str();
    if (const char* problem = pg::call([=] { return slot_problem(name, position); }))
      return "replication slot \"" + slot + "\" " + problem +
             "; see pg_replication_slots, or change outbox.standby_slots";
  }
  return {};
}

}  // namespace

void StandbyGate::begin_turn(bool may_publish) {
  if (!std::exchange(closed_, false)) closed_since_ = Clock::now();
  // We look also while a setting decides, since a cluster manager clears that when it loses the standby.
  const StreamingStandbys found = look_for_standbys();
  take(may_publish && !does_setting_decide() ? found : StreamingStandbys{});
  if (streaming_.state == standby::State::none) closed_since_ = Clock::now();
}

void StandbyGate::take(const StreamingStandbys& found) {
  const bool was_alone = warning() != nullptr;
  streaming_ = found;
  if (const char* text = warning(); text && !was_alone)
    pg::call([text] { ereport(WARNING, (errmsg("outbox worker: %s", text))); });
}

const char* StandbyGate::warning() const {
  if (streaming_.state != standby::State::gone) return nullptr;
  return "the last standby has gone or is too far behind, so messages are published without one, and a failover can "
         "lose their rows";
}

// The worker sleeps for whole milliseconds, and a standby nearby answers in a fraction of one.
void StandbyGate::await_briefly(std::uint64_t wal_position) {
  using namespace std::chrono_literals;
  const auto until = Clock::now() + 1ms;
  for (auto pause = 0us;
       streaming_.state == standby::State::present && streaming_.flushed < wal_position && Clock::now() < until;
       pause = 40us) {
    std::this_thread::sleep_for(pause);
    take(look_for_standbys());
  }
}

// Only the time at this gate counts. A message that has long waited for Kafka says nothing about a standby that has just gone.
bool StandbyGate::passes(std::uint64_t wal_position, Clock::time_point noted_at) {
  if (is_nearby_ && wal_position != awaited_) await_briefly(wal_position);
  const bool is_awaited = streaming_.state == standby::State::present || streaming_.state == standby::State::awaited;
  if (is_awaited && streaming_.flushed < wal_position &&
      Clock::now() - std::max(noted_at, closed_since_) >= standby::grace)
    take(look_for_standbys(wal_position));
  std::string reason = standby_behind(wal_position, streaming_);
  if (wal_position == awaited_) is_nearby_ = Clock::now() - since_ < std::chrono::microseconds(1500);
  if (reason.empty()) return true;
  if (closed_) return false;  // the worker shows the wait of its first Kafka server
  if (wal_position != awaited_) since_ = Clock::now();
  awaited_ = wal_position;
  reason_ = std::move(reason);
  closed_ = true;
  return false;
}

std::optional<StandbyGate::Clock::time_point> StandbyGate::next() const {
  using std::chrono::milliseconds;
  const auto now = Clock::now();
  const bool may_catch_up = streaming_.state == standby::State::gone && streaming_.flushed != 0;
  if (!closed_) return may_catch_up ? std::optional(now + std::chrono::seconds(2)) : std::nullopt;
  return now + std::clamp<Clock::duration>((now - since_) / 16, std::chrono::microseconds(500), milliseconds(100));
}

std::optional<std::string> StandbyGate::reason() const {
  if (!closed_ || Clock::now() - since_ < std::chrono::seconds(1)) return std::nullopt;
  return "messages wait for a standby: " + reason_;
}

}  // namespace outbox::deliver
