#include "send/deliver/gates/heartbeat_gate.hpp"

#include <sys/stat.h>

#include <algorithm>
#include <fstream>

#include "base/pg/sql.hpp"
#include "base/pg/sql_version.hpp"
#include "base/process/transaction.hpp"
#include "settings.hpp"
#include "write/enqueue/message.hpp"
#include "write/log/identity.hpp"

namespace outbox::deliver {

using namespace std::chrono_literals;
using kafka::Doubt;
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
  // The gate must stay as it is if this fails.
  const log::HeartbeatRow row = holds ? pg::call([] { return log::read_heartbeat(); }) : log::HeartbeatRow{};
  const std::optional<Row> before = std::exchange(stored_, std::nullopt);
  if (row.group) stored_ = {row.group, row.topic, row.cluster, row.doubt, row.is_on_this_timeline};
  // A relay that can be thrown away has a new identity each time, and its lease keeps others away.
  is_wanted_ = holds && place_.process == 0 && !settings::throwaway;
  is_outdated_ |= before && !stored_;
  topics_seen_.reset();
  if (holds && !stored_ && place_.process == 0) log::show_other_server(OtherServer::none);
}

bool HeartbeatGate::passes(const message::Route& route) const {
  if (!stored_) return true;
  const OtherServer found = log::other_server();
  return found == OtherServer::none || (found == OtherServer::cannot_ask && !stops_all() && !route.server.empty());
}

void HeartbeatGate::turn(const Connection* connection) {
  const auto has_other_options = [&] {
    return connection && connection->configured &&
           (connection->files != files_ || connection->configured->properties != heartbeat_->settings().properties);
  };
  if (heartbeat_ && (is_outdated_ || !is_wanted_ || has_other_options())) act(heartbeat::Act::end, connection);
  is_outdated_ = false;
  if (!is_wanted_) return;
  gather_facts(connection);
  const heartbeat::Decision decision = heartbeat::decide(facts_);
  act(decision.act, connection);
  if (decision.shown != facts_.shown) show(decision.shown);
  facts_.shown = decision.shown;
}

// A server with outbox.enabled = off must not begin to beat, or it could stop its original at that one's next restart.
void HeartbeatGate::gather_facts(const Connection* connection) {
  using heartbeat::Cluster;
  using heartbeat::Kafka;
  facts_ = {log::other_server(), stored_ ? stored_->doubt : Doubt::none};
  if (heartbeat_) facts_.thread = heartbeat_->state();
  const bool watches = facts_.shown != OtherServer::none;
  const bool awaits_answer = facts_.thread == State::asking || facts_.thread == State::alone;
  const std::string cluster = watches || awaits_answer ? cluster_of(connection) : "";
  if (!connection || !connection->configured || (watches && !settings::enabled))
    facts_.kafka = Kafka::not_configured;
  else if (watches || awaits_answer)
    facts_.kafka = connection->health().state != kafka::Health::State::ok ? Kafka::away
                   : cluster.empty()                                      ? Kafka::connecting
                                                                          : Kafka::lets_in;
  if (stored_ && !stored_->cluster.empty() && cluster != stored_->cluster)
    facts_.cluster = cluster.empty() ? Cluster::unknown : Cluster::other;
  if (!awaits_answer || facts_.kafka != Kafka::lets_in) return unanswered_since_.reset();
  if (!unanswered_since_) unanswered_since_ = Clock::now();
  facts_.unanswered_for = Clock::now() - *unanswered_since_;
}

void HeartbeatGate::act(heartbeat::Act act, const Connection* connection) {
  using heartbeat::Act;
  switch (act) {
    case Act::nothing:
      return;
    case Act::begin:
      return begin(*connection);
    case Act::end:
      heartbeat_.reset();
      return after_refusal_.at_once();
    case Act::note_other:
      return store({stored_->group, stored_->topic, stored_->cluster, Doubt::has_seen_other});
    case Act::store:
      return store_as_alone(*connection);
    case Act::ask_later:
      heartbeat_.reset();
      return after_refusal_.later();
    case Act::give_up:
      return give_up();
    case Act::become_copy:
      return become_copy();
  }
}

void HeartbeatGate::begin(const Connection& connection) {
  if (!after_refusal_.due()) return;
  const bool watches = facts_.shown != OtherServer::none;
  const std::optional<Row> place = watches ? stored_ : choose_place();
  if (!place) return;
  heartbeat_.emplace(kafka::Heartbeat::Settings{.properties = connection.configured->properties,
                                                .group = place->group,
                                                .topic = place->topic,
                                                .server = name_of_this_server(),
                                                .watches = watches,
                                                .doubt = facts_.doubt});
  files_ = connection.files;
  began_at_ = Clock::now();
}

std::optional<HeartbeatGate::Row> HeartbeatGate::choose_place() {
  if (stored_ && refused_topic_.empty()) return stored_;
  const std::uint32_t topics = pg_atomic_read_u32(&place_.database->topics.used);
  if (std::exchange(topics_seen_, topics) == topics) return std::nullopt;
  if (topics == 0 && pg_atomic_read_u32(&place_.database->consumer_wanted) == 0) return stored_;
  const process::Transaction transaction(true);
  const pg::Row row = pg::call([this] {
    return pg::sql("SELECT 'outbox.heartbeat.' || gen_random_uuid(), outbox._topic_for_heartbeat($1)",
                   refused_topic_.c_str())[0];
  });
  Row chosen{stored_ ? stored_->group : text_in(row, 1), text_in(row, 2)};
  transaction.commit();
  return chosen.topic.empty() ? stored_ : std::move(chosen);
}

// This comes in each turn of the worker, and mostly changes nothing.
void HeartbeatGate::store_as_alone(const Connection& connection) {
  if (facts_.thread == State::beating) {
    pg_atomic_write_u32(&place_.database->heartbeat_error, 0);
    after_refusal_.at_once();
    refused_topic_.clear();
  }
  std::string cluster = cluster_of(&connection);
  if (cluster.empty() && stored_) cluster = stored_->cluster;
  store({heartbeat_->settings().group, heartbeat_->topic(), std::move(cluster), Doubt::none, true});
}

void HeartbeatGate::store(Row row) {
  if (row == stored_) return;
  const process::Transaction transaction(true);
  pg::call([&row] {
    const bool has_all_columns = pg::is_sql_current();  // The last release has only the first three.
    if (row.doubt == Doubt::has_seen_other && has_all_columns)
      pg::sql("UPDATE outbox._heartbeat SET has_seen_other = true WHERE one_row");
    else if (has_all_columns)
      pg::sql(R"(INSERT INTO outbox._heartbeat VALUES (true, $1, $2, $3, (outbox._this_identity()).timeline)
                 ON CONFLICT (one_row) DO UPDATE
                 SET "group" = $1, topic = $2, cluster = $3, timeline = excluded.timeline, has_seen_other = false)",
              row.group.c_str(), row.topic.c_str(), std::string_view(row.cluster));
    else if (row.doubt == Doubt::none)
      pg::sql(R"(INSERT INTO outbox._heartbeat VALUES (true, $1, $2)
                 ON CONFLICT (one_row) DO UPDATE SET "group" = $1, topic = $2)",
              row.group.c_str(), row.topic.c_str());
  });
  transaction.commit();
  stored_ = std::move(row);
}

// A group that was not seen to be silent may be that of an original, which beats from here would stop at its next restart.
void HeartbeatGate::give_up() {
  const rd_kafka_resp_err_t error =
      facts_.thread == State::refused ? heartbeat_->refusal() : RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE;
  if (facts_.shown != OtherServer::none) {
    const process::Transaction transaction(true);
    pg::call([] { pg::sql("DELETE FROM outbox._heartbeat WHERE one_row"); });
    transaction.commit();
    stored_.reset();
  }
  refused_topic_ = heartbeat_->topic();
  heartbeat_.reset();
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
  const bool concerns_all = log::stops_all(facts_.shown, facts_.doubt) || found == OtherServer::seen;
  log::show_other_server(found);
  if (!concerns_all) return shared::wake_worker(place_.database);
  const process::Transaction transaction(true);
  announce();
  transaction.commit();
}

// The other workers know only what the first one shows.
const char* HeartbeatGate::reason() const {
  if (!stored_) return nullptr;
  return heartbeat::reason_for(is_wanted_ ? facts_ : heartbeat::Facts{log::other_server(), stored_->doubt});
}

void HeartbeatGate::finish() {
  if (heartbeat_) heartbeat_->end_cleanly();
}

// Neither the thread nor a producer that learns its cluster wakes anybody. Once the thread beats, a refusal can wait for
// the next reload.
std::optional<HeartbeatGate::Clock::time_point> HeartbeatGate::next() const {
  if (!is_wanted_ || facts_.kafka == heartbeat::Kafka::not_configured) return std::nullopt;
  const auto now = Clock::now();
  if (!heartbeat_ && !after_refusal_.due(now)) return after_refusal_.at();
  if (facts_.shown == OtherServer::none && (!heartbeat_ || facts_.thread == State::beating)) return std::nullopt;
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
