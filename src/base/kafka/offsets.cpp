#include "base/kafka/offsets.hpp"

#include <algorithm>
#include <span>

#include "base/kafka/handles.hpp"
#include "base/net/task.hpp"

namespace outbox::kafka {

namespace {

constexpr int timeout_ms = 3000;  // also how long the end of the process may wait

using Request = rd_kafka_resp_err_t (*)(rd_kafka_t*, rd_kafka_topic_partition_list_t*, int);

// A change of leaders is over after some seconds, and concerns many topics. What lasts longer is of single partitions.
bool is_of_broker(rd_kafka_resp_err_t error, int failures) {
  constexpr int during_a_change = 15;
  if (error == RD_KAFKA_RESP_ERR_LEADER_NOT_AVAILABLE || error == RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION)
    return failures <= during_a_change;
  return error == RD_KAFKA_RESP_ERR__TIMED_OUT || error == RD_KAFKA_RESP_ERR__TIMED_OUT_QUEUE ||
         error == RD_KAFKA_RESP_ERR__TRANSPORT || error == RD_KAFKA_RESP_ERR__ALL_BROKERS_DOWN;
}

// The end is the high watermark, as for kafka-consumer-groups.sh: records behind an open transaction are lag, too.
std::vector<Property> options_for_asking(const std::string& group) {
  std::vector<Property> fixed{{"isolation.level", "read_uncommitted"}};
  if (!group.empty()) fixed.emplace_back("group.id", group);
  return fixed;
}

}  // namespace

// The requests for the offsets of some topics, which go to each broker together.
struct OffsetInquiry {
  rd_kafka_t* client;
  std::map<std::string, Offsets, std::less<>> topics;
  std::vector<std::pair<std::string, std::int32_t>> with_leader{};
  std::map<std::string, std::set<std::int32_t>> leaders{};
  rd_kafka_resp_err_t failure{};  // of a request for offsets; none is sent after it

  // For a nullptr, librdkafka asks for all topics that the client has a handle of.
  void list_partitions(const std::vector<rd_kafka_topic_t*>& handles) {
    for (auto& [name, found] : topics) found.error = RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
    for (rd_kafka_topic_t* handle : handles) {
      const rd_kafka_metadata_t* raw = nullptr;
      if (const auto error = rd_kafka_metadata(client, 0, handle, &raw, timeout_ms)) {
        for (auto& [name, found] : topics) found = {error, {}};
        with_leader.clear();
        return;
      }
      const MetadataHandle metadata(raw);
      for (const auto& described : std::span(raw->topics, static_cast<std::size_t>(raw->topic_cnt)))
        if (const auto topic = topics.find(described.topic); topic != topics.end()) note(described, topic->second);
    }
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
      leaders[described.topic].insert(partition.leader);
      found.partitions[static_cast<std::size_t>(partition.id)].replicas = partition.replica_cnt;
      found.partitions[static_cast<std::size_t>(partition.id)].in_sync = partition.isr_cnt;
    }
  }

  // For the partitions that have a leader and a time. librdkafka's time for a request grows with the square of its size.
  void ask(Request request, const Times& times, std::int64_t PartitionOffsets::*into) {
    constexpr std::size_t most = 250;
    for (std::size_t first = 0; first < with_leader.size(); first += most)
      ask_for(std::span(with_leader).subspan(first, std::min(most, with_leader.size() - first)), request, times, into);
  }

  void ask_for(std::span<const std::pair<std::string, std::int32_t>> partitions, Request request, const Times& times,
               std::int64_t PartitionOffsets::*into) {
    const PartitionsHandle list(rd_kafka_topic_partition_list_new(static_cast<int>(partitions.size())));
    for (const auto& [topic, partition] : partitions)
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
  inquiry.list_partitions({topic});
  inquiry.read_offsets(inquiry.all(std::max<std::int64_t>(time_ms, 0)), false);
  return inquiry.topics.begin()->second;
}

// Before 2.3 librdkafka has only blocking calls for offsets, so a round has a thread. Only that touches `inquiry` until it has ended.
struct AskingClient::Round {
  OffsetInquiry inquiry;
  Times times;
  Company company;
  std::vector<TopicHandle> handles{};
  net::Task<> task{};
  bool has_ended = false;  // the task's end was taken

  [[nodiscard]] bool is_over() const { return has_ended || task.has_ended(); }
  [[nodiscard]] bool is_of_all() const { return company && company->empty(); }
};

AskingClient::AskingClient(const std::vector<Property>& properties, const std::string& group, int wake_fd)
    : consumer_({}, properties, options_for_asking(group)), of_group_(!group.empty()), wake_fd_(wake_fd) {}

std::shared_ptr<AskingClient::Round> AskingClient::ask(const std::string& topic, Times times, const Company& company) {
  const auto joined = std::ranges::find_if(waiting_, [&company](const auto& other) {
    return company && !other.expired() && other.lock()->company == company;
  });
  auto round = joined != waiting_.end() ? joined->lock() : nullptr;
  if (!round) {
    round = std::make_shared<Round>(Round{{consumer_.handle(), {}}, std::move(times), company});
    waiting_.push_back(round);
  }
  round->inquiry.topics.try_emplace(topic);
  return round;
}

void AskingClient::send() {
  std::erase_if(running_, [](const auto& round) { return round.expired() || round.lock()->is_over(); });
  std::erase_if(waiting_, [this](const auto& waiting) {
    const auto round = waiting.lock();
    if (!round) return true;
    const auto is_rival = [&round](const auto& other) { return other.lock()->is_of_all() == round->is_of_all(); };
    if (std::ranges::count_if(running_, is_rival) >= most_rounds) return false;
    start(*round);
    running_.push_back(round);
    return true;
  });
}

// librdkafka describes either one topic or all, and all of thousands take much time.
void AskingClient::start(Round& round) {
  const std::size_t few = std::clamp<std::size_t>(readers_ / 50, 1, 20);
  std::vector<rd_kafka_topic_t*> handles;
  if (round.inquiry.topics.size() > few)
    handles.push_back(nullptr);
  else
    for (const auto& [topic, offsets] : round.inquiry.topics)
      if (TopicHandle handle = consumer_.open(topic))
        handles.push_back(round.handles.emplace_back(std::move(handle)).get());
  round.task = net::Task<>(
      [&round, handles, of_group = of_group_] {
        if (!round.inquiry.client) return;
        round.inquiry.list_partitions(handles);
        round.inquiry.read_offsets(round.times, of_group);
      },
      wake_fd_);
}

// A look-up by time can be a slow read from tiered storage.
void OffsetReader::ask(Times times) {
  const AskingClient::Company company = times.empty() ? company_ : std::nullopt;
  round_ = client_->ask(topic_, std::move(times), company);
}

bool OffsetReader::has_answer() const { return round_ && round_->is_over(); }

std::optional<std::vector<PartitionOffsets>> OffsetReader::answer() {
  if (!has_answer()) return std::nullopt;
  const auto round = std::exchange(round_, nullptr);
  if (!std::exchange(round->has_ended, true)) round->task.take();
  const Offsets& found = round->inquiry.topics.at(topic_);
  const bool has_failed = round->inquiry.failure && found.error == round->inquiry.failure;
  failures_ = has_failed ? failures_ + 1 : 0;
  if (!has_failed)
    company_.emplace();
  else if (is_of_broker(found.error, failures_))
    company_ = round->inquiry.leaders[topic_];
  else
    company_.reset();
  if (has_failed && round->inquiry.topics.size() > 1 && company_ != round->company) {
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
