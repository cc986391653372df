// Messages that were read go to the publishers, and their outcomes come back.
#include <algorithm>
#include <functional>
#include <numeric>
#include <set>
#include <utility>

#include "send/deliver/gates/flush.hpp"
#include "send/deliver/worker.hpp"

namespace outbox::deliver {

namespace {

// librdkafka allocates four blocks for each record, and sends and frees them by partition. Handed over by partition, they lie side by
// side for that. The records of a partition keep their order.
void group_by_partition(claim::Batch& batch, publish::Publisher& publisher) {
  constexpr std::size_t worth_it = 1000;
  constexpr std::size_t groups = 256;
  if (batch.again || batch.records.size() < worth_it) return;
  std::vector<std::uint8_t> group(batch.records.size());
  std::array<std::uint32_t, groups> next{};
  for (std::size_t i = 0; i < group.size(); i++) {
    group[i] = static_cast<std::uint8_t>(publisher.likely_partition(batch.records[i]));
    next[group[i]]++;
  }
  std::exclusive_scan(next.begin(), next.end(), next.begin(), 0U);
  batch.order.resize(group.size());
  for (std::uint32_t i = 0; i < group.size(); i++) {
    const std::uint32_t place = next[group[i]]++;
    batch.order[place] = i;
    batch.records[i].ticket = batch.first_ticket + place;
  }
}

publish::Outcome withheld_outcome(const publish::Record& record, const std::string& reason) {
  return {.ticket = record.ticket,
          .kind = publish::Outcome::Kind::refusing,
          .error_code = retry::withheld,
          .reason = reason,
          .untried = true};
}

// Outcomes mostly come in runs of one topic, and a run is added to shared memory at once.
class TopicRun {
 public:
  explicit TopicRun(shared::TopicCounts& counts) : counts_(counts) {}
  void add(std::string_view topic) {
    if (topic.data() != topic_.data() && topic != topic_) end();
    topic_ = topic;
    messages_++;
  }
  void end() {
    if (messages_ > 0) counts_.add(topic_, std::exchange(messages_, 0));
  }

 private:
  shared::TopicCounts& counts_;
  std::string_view topic_;
  std::int64_t messages_ = 0;
};

}  // namespace

void Worker::hand_over() {
  room_made_ = false;
  const bool is_alone = !heartbeat_.stops_all();
  standbys_.begin_turn(situation_.may_publish() && is_alone);
  clusters_.begin_turn();
  for (const auto& connection : servers_) {
    connection->waits_for_tails = false;
    if (!connection->publisher || !may_send() || !is_alone || !heartbeat_.passes(connection->route)) continue;
    // All new batches note their position now, so that they wait for a distant standby together.
    for (claim::Batch* batch : connection->waiting) {
      if (batch->wal_position != 0) continue;
      batch->wal_position = flush_commits_of(*batch);
      batch->wal_position_noted_at = Clock::now();
    }
    while (!connection->waiting.empty()) {
      claim::Batch& batch = *connection->waiting.front();
      if (!withdrawals_.lets_pass(batch)) break;
      if (!batch.cleared) {
        if (!standbys_.passes(batch.wal_position, batch.wal_position_noted_at)) break;
        if (!leave_out_published(*connection, batch)) break;
        find_sources_of_letters(batch);
        if (Lane* lane = lanes_.find(batch.lane)) outcomes_without_kafka_ |= leases_.leave_out_lapsed(*lane, batch);
        group_by_partition(batch, *connection->publisher);
        batch.cleared = true;
      }
      if (!hand_over(*connection, batch)) break;
      connection->waiting.pop_front();
    }
    forget_unused_tails(*connection);
  }
}

const std::string* Worker::reason_to_withhold(std::string_view topic, const claim::Origin& origin) {
  const std::string* reason = withheld_.reason_for(topic);
  return reason || !origin.source_of_letter ? reason : clusters_.reason_to_withhold(origin.source_of_letter);
}

// False: the publisher takes no more just now.
bool Worker::hand_over(Connection& connection, claim::Batch& batch) {
  Lane* lane = lanes_.find(batch.lane);
  for (; batch.submitted < batch.records.size(); batch.submitted++) {
    const std::size_t index = batch.index_of(batch.first_ticket + batch.submitted);
    if (batch.origins[index].fate != claim::Origin::Fate::open) continue;
    const publish::Record& record = batch.records[index];
    const std::int64_t id = batch.origins[index].id;
    if (lane && (pauses_.has(record.topic) || (batch.again && lane->parking().is_paused(record.topic)))) {
      lane->park_paused(batch, index);
      outcomes_without_kafka_ = true;
    } else if (lane && !batch.again && lane->parking().blocks(record, id)) {
      lane->park(batch, index);
      outcomes_without_kafka_ = true;
    } else if (lane && batch.again && lane->parking().keeps_back(record, id)) {
      publish::Outcome behind;
      behind.ticket = record.ticket;
      behind.kind = publish::Outcome::Kind::behind;
      lane->take(batch, behind);
      outcomes_without_kafka_ = true;
    } else if (const std::string* reason = reason_to_withhold(record.topic, batch.origins[index])) {
      if (lane) lane->take(batch, withheld_outcome(record, *reason));
      outcomes_without_kafka_ = true;
    } else if (!clusters_.passes(batch.origins[index]) || !connection.publisher->submit(record)) {
      return false;
    } else if (lane) {
      lane->note_handed_over(id);
    }
  }
  return true;
}

// The publisher is another one, or gone.
void Worker::hand_over_again(Connection& connection) {
  connection.waiting.clear();
  for (const auto& batch : in_flight_.batches()) {
    Lane* lane = lanes_.find(batch->lane);
    if (!lane || lane->route != connection.route) continue;
    // One that only waits for older ones can be done while it stands in this list.
    const auto is_open = [](const claim::Origin& origin) { return origin.fate == claim::Origin::Fate::open; };
    if (std::ranges::none_of(batch->origins, is_open)) continue;
    if (batch->submitted > 0) lane->crash_check().begin_anew();
    for (std::size_t place = 0; place < batch->submitted; place++) {
      const claim::Origin& origin = batch->origins[batch->index_of(batch->first_ticket + place)];
      if (!is_open(origin)) continue;
      shared::note_doubt(place_.database, origin.id);
      abandoned_at_ = Clock::now();
    }
    batch->submitted = 0;
    batch->cleared = false;
    connection.waiting.push_back(batch.get());
  }
}

void Worker::replace_publishers(const std::vector<Connection*>& connections) {
  servers_.renew(connections);
  apply_outcomes();
  for (Connection* connection : connections) hand_over_again(*connection);
}

// Only the Kafka servers that have a message without a lease get new publishers. Their messages come through hand_over() again, which
// leaves out those of that source.
void Worker::stop_without_lease() {
  const std::set<std::int32_t> lost = leases_.lost_in_flight(in_flight_);
  if (lost.empty()) return;
  std::vector<Connection*> concerned;
  for (const auto& connection : servers_) {
    const auto has_lost = [&](const auto& lane) {
      return lane->route == connection->route && lost.contains(lane->number);
    };
    if (connection->publisher && std::ranges::any_of(lanes_, has_lost)) concerned.push_back(connection.get());
  }
  replace_publishers(concerned);
}

void Worker::stop_without_cluster() {
  if (pg_atomic_read_u32(&place_.database->relay_wanted) == 0 || !clusters_.has_lost_cluster()) return;
  std::vector<Connection*> concerned;
  for (const auto& connection : servers_)
    if (connection->publisher && connection->route.server.empty()) concerned.push_back(connection.get());
  replace_publishers(concerned);
}

void Worker::take_reports() {
  for (const auto& connection : servers_) {
    if (!connection->publisher) continue;
    connection->publisher->poll(connection->outcomes);
    room_made_ |= !connection->outcomes.empty() && !connection->waiting.empty();
    for (const std::string& topic : connection->publisher->take_working())
      for (const auto& lane : lanes_)
        if (lane->route == connection->route) lane->parking().works(topic);
  }
  apply_outcomes();
}

void Worker::apply_outcomes() {
  claim::Batch* batch = nullptr;
  const TimestampTz now = GetCurrentTimestamp();
  shared::Latency::Part latency;
  TopicRun run(place_.database->topics);
  bool any = std::exchange(outcomes_without_kafka_, false);
  for (const auto& connection : servers_) {
    for (publish::Outcome& outcome : connection->outcomes) {
      if (!outcome.reason.empty()) outcome.reason = connection->with_name(outcome.reason);
      if (!batch || outcome.ticket < batch->first_ticket ||
          outcome.ticket >= batch->first_ticket + batch->records.size())
        batch = in_flight_.find(outcome.ticket);
      if (!batch) continue;
      if (Lane* of = lanes_.find(batch->lane)) of->take(*batch, outcome);
      if (outcome.kind == publish::Outcome::Kind::published) {
        const std::size_t index = batch->index_of(outcome.ticket);
        latency.add(now - std::max(batch->committed_from, batch->origins[index].enqueued_at));
        run.add(batch->records[index].topic);
      }
      if (!outcome.reason.empty()) status_.show_failure(*batch, outcome);
    }
    any |= !connection->outcomes.empty();
    connection->outcomes.clear();
  }
  if (!any) return;
  run.end();
  place_.database->latency.add(latency);
  for (const auto& lane : lanes_) lane->advance();
  reader_.go_on();
  // A batch whose messages were all withdrawn is done before its turn.
  for (const auto& connection : servers_) std::erase_if(connection->waiting, std::mem_fn(&claim::Batch::done));
  in_flight_.forget_done();
}

}  // namespace outbox::deliver
