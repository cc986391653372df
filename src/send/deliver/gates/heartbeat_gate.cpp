#include "send/deliver/gates/heartbeat_gate.hpp"

#include <sys/stat.h>

#include <algorithm>
#include <fstream>

#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "base/process/transaction.hpp"
#include "settings.hpp"
#include "write/enqueue/message.hpp"
#include "write/log/identity.hpp"

namespace outbox::deliver {

using namespace std::chrono_literals;
using log::OtherServer;
using State = kafka::Heartbeat::State;

namespace {

// Only one postmaster at a time has a data directory. So after a crash on the same machine, the last beat is known to be our own.
std::string name_of_this_server() {
  std::string boot;
  struct stat file {};
  if (!(std::ifstream("/proc/sys/kernel/random/boot_id") >> boot) || stat("global/pg_control", &file) != 0)
    return std::to_string(PgStartTime);
  return boot + '/' + std::to_string(file.st_dev) + '/' + std::to_string(file.st_ino);
}

std::string text_in(const pg::Row& row, int column) {
  return std::string(pg::call([&] { return row.bytes(column); }));
}

// In a transaction. All processes of the database read the catalogs again.
void announce() {
  pg::call([] {
    enqueue::forget_open_segment();
    enqueue::wake_at_commit();
  });
}

}  // namespace

void HeartbeatGate::reload(bool holds) {
  const std::optional<Place> before = std::exchange(stored_, std::nullopt);
  if (holds && pg::call([] { return pg::has_row("_heartbeat"); }))
    for (const pg::Row& row : pg::call([] { return pg::sql(R"(SELECT "group", topic FROM outbox._heartbeat)"); }))
      stored_ = {text_in(row, 1), text_in(row, 2)};
  // A relay that can be thrown away has a new identity each time, and its lease keeps others away.
  is_wanted_ = holds && place_.process == 0 && !settings::throwaway;
  is_outdated_ |= before && !stored_;
  topics_seen_.reset();
  if (holds && !stored_ && place_.process == 0) log::show_other_server(OtherServer::none);
}

bool HeartbeatGate::passes(const message::Route& route) const {
  if (!stored_) return true;
  const OtherServer found = log::other_server();
  return found == OtherServer::none || (found == OtherServer::cannot_ask && !route.server.empty());
}

// A server with outbox.enabled = off must not begin to beat, or it could stop its original at that one's next restart.
void HeartbeatGate::begin_if_due(const Connection* connection) {
  if (!is_wanted_ || heartbeat_) return;
  const bool watches = log::other_server() != OtherServer::none;
  if (!connection || !connection->configured || (watches && !settings::enabled))
    return watches ? show(OtherServer::cannot_ask) : void();
  const std::optional<Place> place = watches ? stored_ : choose_place();
  if (!place) return;
  heartbeat_.emplace(kafka::Heartbeat::Settings{connection->configured->properties, place->group, place->topic,
                                                name_of_this_server(), watches});
  files_ = connection->files;
  began_at_ = Clock::now();
  let_in_since_.reset();
}

std::optional<HeartbeatGate::Place> HeartbeatGate::choose_place() {
  if (!after_refusal_.due()) return std::nullopt;
  if (stored_ && refused_topic_.empty()) return stored_;
  const std::uint32_t topics = pg_atomic_read_u32(&place_.database->topics.used);
  if (std::exchange(topics_seen_, topics) == topics) return std::nullopt;
  if (topics == 0 && pg_atomic_read_u32(&place_.database->consumer_wanted) == 0) return stored_;
  const process::Transaction transaction(true);
  const pg::Row row = pg::call([this] {
    return pg::sql("SELECT 'outbox.heartbeat.' || gen_random_uuid(), outbox._topic_for_heartbeat($1)",
                   refused_topic_.c_str())[0];
  });
  Place chosen{stored_ ? stored_->group : text_in(row, 1), text_in(row, 2)};
  transaction.commit();
  return chosen.topic.empty() ? stored_ : std::move(chosen);
}

void HeartbeatGate::watch(const Connection* connection) {
  const bool is_configured = is_wanted_ && connection && connection->configured;
  if (heartbeat_ && (is_outdated_ || !is_configured || connection->files != files_ ||
                     connection->configured->properties != heartbeat_->settings().properties)) {
    heartbeat_.reset();
    after_refusal_.at_once();
  }
  is_outdated_ = false;
  if (!heartbeat_) return begin_if_due(connection);
  const State state = heartbeat_->state();
  if (state == State::other_goes_on) return become_copy();
  if (state == State::refused) return give_up(heartbeat_->refusal());
  if (state != State::asking) show(state == State::other_beats ? OtherServer::seen : OtherServer::none);
  if (state == State::beating) store({heartbeat_->settings().group, heartbeat_->settings().topic});
  if (state == State::asking || state == State::alone)
    await_answer(*connection, state);
  else
    let_in_since_.reset();
}

// A Kafka that takes messages may have no coordinator: for some seconds after the loss of a broker, or for good if it has too few
// brokers for the topic of offsets.
void HeartbeatGate::await_answer(const Connection& connection, State state) {
  const auto now = Clock::now();
  const bool is_well = connection.health().state == kafka::Health::State::ok;
  const bool is_let_in = is_well && !connection.publisher->cluster().empty();
  let_in_since_ = is_let_in ? std::optional(let_in_since_.value_or(now)) : std::nullopt;
  if (now - let_in_since_.value_or(now) > 1min) return give_up(RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE);
  if (state == State::asking && (!is_well || now - began_at_ > 1ms * log::heartbeat_answer_ms))
    show(OtherServer::cannot_ask);
}

void HeartbeatGate::store(Place place) {
  pg_atomic_write_u32(&place_.database->heartbeat_error, 0);
  after_refusal_.at_once();
  refused_topic_.clear();
  if (place == stored_) return;
  const process::Transaction transaction(true);
  pg::call([&place] {
    pg::sql(R"(INSERT INTO outbox._heartbeat VALUES (true, $1, $2)
               ON CONFLICT (one_row) DO UPDATE SET "group" = $1, topic = $2)",
            place.group.c_str(), place.topic.c_str());
  });
  transaction.commit();
  stored_ = std::move(place);
}

// A group that was not seen to be silent may be that of an original, which beats from here would stop at its next restart.
void HeartbeatGate::give_up(rd_kafka_resp_err_t error) {
  if (log::other_server() != OtherServer::none) {
    const process::Transaction transaction(true);
    pg::call([] { pg::sql("DELETE FROM outbox._heartbeat WHERE one_row"); });
    transaction.commit();
    stored_.reset();
  }
  show(OtherServer::none);
  refused_topic_ = heartbeat_->settings().topic;
  heartbeat_.reset();
  let_in_since_.reset();
  topics_seen_.reset();
  after_refusal_.later();
  // Another topic will do.
  if (error == RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART) return;
  if (pg_atomic_exchange_u32(&place_.database->heartbeat_error, error) == 0)
    pg::call([error] {
      ereport(LOG, (errmsg("outbox worker publishes without a heartbeat: %s", rd_kafka_err2str(error)),
                    errhint("See outbox.check_kafka().")));
    });
}

void HeartbeatGate::become_copy() {
  const process::Transaction transaction(true);
  // outbox.adopt() takes this lock too, and empties the table.
  const bool is_not_adopted = pg::call([] {
    pg::sql("LOCK TABLE outbox._heartbeat IN EXCLUSIVE MODE");
    return pg::sql("SELECT FROM outbox._heartbeat").count > 0;
  });
  if (is_not_adopted) pg::call([] { identity::store_other_server(); });
  announce();
  transaction.commit();
  is_wanted_ = false;
  heartbeat_.reset();
}

void HeartbeatGate::show(OtherServer found) const {
  const OtherServer before = log::other_server();
  if (found == before) return;
  const bool concerns_all = before == OtherServer::seen || found == OtherServer::seen;
  log::show_other_server(found);
  if (!concerns_all) return shared::wake_worker(place_.database);
  const process::Transaction transaction(true);
  announce();
  transaction.commit();
}

const char* HeartbeatGate::reason() const {
  const OtherServer found = stored_ ? log::other_server() : OtherServer::none;
  if (found == OtherServer::seen) return log::other_server_reason;
  if (found != OtherServer::cannot_ask || !let_in_since_ || Clock::now() < *let_in_since_ + 5s) return nullptr;
  return "Kafka does not say whether another server publishes for this database, since the group of its heartbeat has "
         "no coordinator. This one goes on within a minute";
}

void HeartbeatGate::finish() {
  if (heartbeat_) heartbeat_->end_cleanly();
}

// The thread wakes nobody. Once it beats, a refusal can wait for the next reload.
std::optional<HeartbeatGate::Clock::time_point> HeartbeatGate::next() const {
  const auto now = Clock::now();
  if (!heartbeat_) return is_wanted_ && !after_refusal_.due(now) ? std::optional(after_refusal_.at()) : std::nullopt;
  const bool is_settled = heartbeat_->state() == State::beating && log::other_server() == OtherServer::none &&
                          stored_ && stored_->topic == heartbeat_->settings().topic;
  if (is_settled) return std::nullopt;
  return now + std::clamp<Clock::duration>((now - began_at_) / 8, 2ms, 250ms);
}

namespace {

Datum heartbeat_error(PG_FUNCTION_ARGS) {
  shared::Database* database = shared::find(MyDatabaseId);
  const auto error = static_cast<int32>(database ? pg_atomic_read_u32(&database->heartbeat_error) : 0);
  if (error == 0) PG_RETURN_NULL();
  PG_RETURN_TEXT_P(cstring_to_text(rd_kafka_err2str(static_cast<rd_kafka_resp_err_t>(error))));
}

}  // namespace
}  // namespace outbox::deliver

OUTBOX_SERVER_FUNCTION(outbox_heartbeat_error, outbox::deliver::heartbeat_error);
