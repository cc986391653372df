#include "base/kafka/offsets.hpp"

#include <algorithm>
#include <span>

#include "base/kafka/handles.hpp"
#include "base/net/task.hpp"

namespace outbox::kafka {

namespace {

constexpr int timeout_ms = 3000;  // also how long the end of the process may wait

using Request = rd_kafka_resp_err_t (*)(rd_kafka_t*, rd_kafka_topic_partition_list_t*, int);

// The end is the high watermark, as for kafka-consumer-groups.sh: records behind an open transaction are lag, too.
std::vector<Property> options_for_asking(const std::string& group) {
  std::vector<Property> fixed{{"isolation.level", "read_uncommitted"}};
  if (!group.empty()) fixed.emplace_back("group.id", group);
  return fixed;
}

}  // namespace

// The requests for the offsets of some topics: one of each kind to each broker, however many topics there are.
struct OffsetInquiry {
  rd_kafka_t* client;
  std::map<std::string, Offsets, std::less<>> topics;
  std::vector<std::pair<std::string, std::int32_t>> with_leader{};
  rd_kafka_resp_err_t failure{};  // of a request for offsets; none is sent after it

  // Without `only`, librdkafka asks for all topics that the client has a handle of.
  void list_partitions(rd_kafka_topic_t* only) {
    const rd_kafka_metadata_t* raw = nullptr;
    const auto error = rd_kafka_metadata(client, 0, only, &raw, timeout_ms);
    for (auto& [name, found] : topics) found.error = error ? error : RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
    if (error) return;
    const MetadataHandle metadata(raw);
    for (const auto& described : std::span(raw->topics, static_cast<std::size_t>(raw->topic_cnt)))
      if (const auto topic = topics.find(described.topic); topic != topics.end()) note(described, topic->second);
  }

  void note(const rd_kafka_metadata_topic_t& described, Offsets& found) {
    found.error = described.err;
    if (found.error) return;
    for (std::int32_t i = 0; i < described.partition_cnt; i++) found.partitions.push_back({i});
    for (const auto& partition : std::span(described.partitions, found.partitions.size())) {
      if (partition.leader < 0 || partition.id < 0 || partition.id >= described.partition_cnt) {
        found.error = RD_KAFKA_RESP_ERR_LEADER_NOT_AVAILABLE;
        continue;
      }
      with_leader.emplace_back(described.topic, partition.id);
      found.partitions[static_cast<std::size_t>(partition.id)].replicas = partition.replica_cnt;
      found.partitions[static_cast<std::size_t>(partition.id)].in_sync = partition.isr_cnt;
    }
  }

  // For the partitions that have a leader and a time.
  void ask(Request request, const Times& times, std::int64_t PartitionOffsets::*into) {
    const PartitionsHandle list(rd_kafka_topic_partition_list_new(static_cast<int>(with_leader.size())));
    for (const auto& [topic, partition] : with_leader)
      if (times.contains(partition))
        rd_kafka_topic_partition_list_add(list.get(), topic.c_str(), partition)->offset = times.at(partition);
    if (failure || list->cnt == 0) return;
    failure = request(client, list.get(), timeout_ms);
    for (const auto& answer : std::span(list->elems, static_cast<std::size_t>(list->cnt))) {
      if (!failure) failure = answer.err;
      topics.at(answer.topic).partitions.at(static_cast<std::size_t>(answer.partition)).*into = answer.offset;
    }
  }

  [[nodiscard]] Times all(std::int64_t time) const {
    Times times;
    for (const auto& [topic, partition] : with_leader) times[partition] = time;
    return times;
  }

  // In this order neither the committed nor the first offset is beyond the end, and no record lies between the end and `at_time`.
  void read_offsets(const Times& times, bool of_group) {
    if (of_group) ask(rd_kafka_committed, all(RD_KAFKA_OFFSET_INVALID), &PartitionOffsets::committed);
    ask(rd_kafka_offsets_for_times, all(RD_KAFKA_OFFSET_BEGINNING), &PartitionOffsets::first);
    ask(rd_kafka_offsets_for_times, all(RD_KAFKA_OFFSET_END), &PartitionOffsets::end);
    ask(rd_kafka_offsets_for_times, times, &PartitionOffsets::at_time);
    for (auto& [name, found] : topics) {
      if (failure && !found.partitions.empty()) found = {failure, {}};
      for (PartitionOffsets& partition : found.partitions)
        if (times.contains(partition.partition))
          partition.at_time = partition.at_time < 0 ? partition.end : std::min(partition.at_time, partition.end);
    }
  }
};

Offsets read_offsets_at(rd_kafka_t* client, rd_kafka_topic_t* topic, std::int64_t time_ms) {
  OffsetInquiry inquiry{client, {{rd_kafka_topic_name(topic), {}}}};
  inquiry.list_partitions(topic);
  inquiry.read_offsets(inquiry.all(std::max<std::int64_t>(time_ms, 0)), false);
  return inquiry.topics.begin()->second;
}

// Before 2.3 librdkafka has only blocking calls for offsets, so a round has a thread. Only that touches `inquiry` until it has ended.
struct AskingClient::Round {
  OffsetInquiry inquiry;
  TopicHandle first_topic;
  Times times;
  net::Task<> task{};
  bool has_ended = false;  // the task's end was taken
};

AskingClient::AskingClient(const std::vector<Property>& properties, const std::string& group, int wake_fd)
    : consumer_({}, properties, options_for_asking(group)), of_group_(!group.empty()), wake_fd_(wake_fd) {}

std::shared_ptr<AskingClient::Round> AskingClient::ask(const std::string& topic, Times times, bool alone) {
  std::shared_ptr<Round> round = alone ? nullptr : next_;
  if (!round) round = std::make_shared<Round>(Round{{consumer_.handle(), {}}, consumer_.open(topic), std::move(times)});
  round->inquiry.topics.try_emplace(topic);
  if (alone)
    start(*round);
  else
    next_ = round;
  return round;
}

void AskingClient::send() {
  if (next_) start(*std::exchange(next_, nullptr));
}

void AskingClient::start(Round& round) const {
  round.task = net::Task<>(
      [&round, of_group = of_group_] {
        if (!round.first_topic) return;
        round.inquiry.list_partitions(round.inquiry.topics.size() == 1 ? round.first_topic.get() : nullptr);
        round.inquiry.read_offsets(round.times, of_group);
      },
      wake_fd_);
}

// A look-up by time can be a slow read from tiered storage.
void OffsetReader::ask(Times times) {
  const bool alone = has_failed_ || !times.empty();
  round_ = client_->ask(topic_, std::move(times), alone);
}

bool OffsetReader::has_answer() const { return round_ && (round_->has_ended || round_->task.has_ended()); }

std::optional<std::vector<PartitionOffsets>> OffsetReader::answer() {
  if (!has_answer()) return std::nullopt;
  const auto round = std::exchange(round_, nullptr);
  if (!std::exchange(round->has_ended, true)) round->task.take();
  const Offsets& found = round->inquiry.topics.at(topic_);
  has_failed_ = round->inquiry.failure && found.error == round->inquiry.failure;
  if (has_failed_ && round->inquiry.topics.size() > 1) {
    ask({});
    return std::nullopt;
  }
  error_ = found.error;
  if (found.error >= 0) client_->consumer().health().answered(Clock::now());  // negative errors are librdkafka's own
  return found.partitions;
}

Health OffsetReader::health() const {
  const HealthWatch& of_client = client_->consumer().health();
  if (of_client.in_trouble()) return of_client.get(Clock::now());
  if (!error_) return {};
  // Without the right librdkafka finds no coordinator, and goes on looking for one.
  const std::string hint = client_->is_of_group() ? " (is there an ACL for Describe on the group?)" : "";
  return trouble_of(error_, "Kafka does not report the offsets" + hint);
}

}  // namespace outbox::kafka
