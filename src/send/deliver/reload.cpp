// Gets what the catalogs say: is the extension there, may this database publish, which segments, lanes and Kafka settings are there.
// Lets go of what does not hold any more.
#include <algorithm>

#include "base/pg/lookup.hpp"
#include "base/process/transaction.hpp"
#include "send/deliver/name_database.hpp"
#include "send/deliver/worker.hpp"
#include "settings.hpp"
#include "write/topic/rule.hpp"

namespace outbox::deliver {

using namespace std::chrono_literals;
using shared::WorkerState;

namespace {

// Everything is announced; this is for what is not.
constexpr auto reload_interval = 30s;

// Their invalidations bring the next reload.
void watch_tables() {
  process::watched_table = pg::call([] { return pg::relation_oid("_segment"); });
  process::watched_events = pg::call([] { return pg::relation_oid("_segment_event"); });
  process::watched_topics = pg::call([] { return pg::relation_oid("_topic"); });
  process::watched_dead_letters = pg::call([] { return pg::relation_oid("_dead_letter"); });
}

Snapshot active_snapshot() {
  return pg::call([] { return GetActiveSnapshot(); });
}

void name_database_in(const KafkaServers::Settings& servers) {
  const auto unnamed = [](const auto& server) { return !server.second.names_database; };
  if (std::ranges::any_of(servers, unnamed)) pg::call([] { name_database(); });
}

}  // namespace

void Worker::reload() {
  const std::uint64_t request = pg_atomic_read_u64(&place_.database->requested_hold);
  read_catalogs();
  hold(request);
}

void Worker::read_catalogs() {
  process::control_changed = false;
  next_reload_ = Clock::now() + reload_interval;
  process::known_owner = InvalidOid;
  process::Transaction transaction(true);
  watch_tables();
  const log::Catalogs found = pg::call([] { return log::read_catalogs(); });
  situation_ = log::situation_of(found);
  // Adopted: outbox.adopt() has copied what waited for it into lanes, and its writers had all ended.
  if (found.extension && !found.missing && found.verdict != identity::Verdict::foreign)
    pg_atomic_write_u64(&place_.database->awaiting_adoption, 0);
  const WorkerState state = situation_.state;
  const bool holds = found.extension && (state == WorkerState::running || state == WorkerState::paused);
  heartbeat_.reload(holds);
  pauses_.read(active_snapshot());
  withdrawals_.reload(holds, pauses_.any());
  // Also during outbox.pause(), so that a due message is in the log before those that are enqueued later.
  schedule_.begin_anew(place_.process == 0 && holds && outbox::settings::enabled &&
                       found.verdict != identity::Verdict::none_yet);
  const bool same_log = log_.is_of(found.extension_oid, found.generation);
  const bool next_layout = same_log && holds && !log_.reload(active_snapshot(), !lanes_.empty());
  if (next_layout && !layout_is_finished()) return transaction.commit();
  if (!same_log || next_layout) {
    // Outside the transaction, as the producer may take a second to end.
    transaction.commit();
    return begin_anew(found, same_log);
  }
  KafkaServers::Settings settings;
  if (holds) {
    pg::call([] { topic::load_rules(); });
    withheld_.read(active_snapshot());
    lanes_.share_out(log_);
    next_reload_ = std::min(next_reload_, parked_.reload(log_));
    if (lanes_.is_incomplete()) next_reload_ = std::min(next_reload_, Clock::now() + 1s);
    settings = KafkaServers::read_settings(lanes_);
    if (found.verdict == identity::Verdict::ours) name_database_in(settings);
  }
  transaction.commit();
  lanes_.give_back_borrowed();
  if (holds)
    configure(std::move(settings));
  else
    drop_lanes();
  reader_.want();
}

// All segments of the layout are drained, but parked messages may be on their way again, and what became of others not be written
// yet: they would be sent twice. Kafka is not waited for longer than that is worth.
bool Worker::layout_is_finished() {
  constexpr auto timeout = 5s;
  const auto now = Clock::now();
  const bool finished =
      in_flight_.empty() && std::ranges::none_of(lanes_, [](const auto& lane) { return lane->progress().any(); });
  if (finished || (finishing_since_ && now - *finishing_since_ >= timeout)) return true;
  if (!finishing_since_) finishing_since_ = now;
  next_reload_ = now + ProgressWriter::interval;
  return false;
}

// Dropped and created again, or adopted: what we hold belongs to a log that is gone. Or another layout of the same log begins.
void Worker::begin_anew(const log::Catalogs& found, bool same_log) {
  log_.begin_anew(found.extension_oid, found.generation);
  const bool finished = in_flight_.empty();
  if (same_log) {
    if (!finished) servers_.close();
    apply_outcomes();
    write_progress(true);
  }
  if (same_log && finished)
    let_go_of_lanes();
  else
    drop_lanes();
  process::control_changed = found.extension;
  SetLatch(MyLatch);
}

// Outside a transaction: an old producer may take a second to end.
void Worker::configure(KafkaServers::Settings settings) {
  const std::vector<Connection*> renewed = servers_.configure(std::move(settings));
  topics_.reloaded(!renewed.empty());
  if (renewed.empty()) return;
  apply_outcomes();
  for (Connection* connection : renewed) hand_over_again(*connection);
}

void Worker::let_go_of_lanes() {
  lanes_.let_go();
  finishing_since_.reset();
}

void Worker::drop_lanes() {
  if (!in_flight_.empty()) abandoned_at_ = Clock::now();
  // A publisher that still holds records of these batches must go before their memory does.
  servers_.forget_all();
  let_go_of_lanes();
  in_flight_.clear();
}

}  // namespace outbox::deliver
