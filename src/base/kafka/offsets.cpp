#include "base/kafka/offsets.hpp"

#include <algorithm>
#include <span>
#include <stop_token>

#include "base/kafka/handles.hpp"
#include "base/net/task.hpp"

namespace outbox::kafka {

namespace {

using namespace std::chrono_literals;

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

// How long to wait for metadata before asking again, if the last answer took so long.
std::chrono::milliseconds patience_after(Clock::duration took) {
  return std::chrono::ceil<std::chrono::milliseconds>(100ms + 2 * took);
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
  std::map<std::string, std::map<std::int32_t, std::int32_t>> partition_of_leader{};  // by topic
  rd_kafka_resp_err_t failure{};  // of a request for offsets; none is sent after it
  // From the readers' hints: a partition for each broker that they read from, and their longest patience.
  std::map<std::int32_t, std::pair<std::string, std::int32_t>> probes{};
  std::chrono::milliseconds patience{};
  std::optional<Clock::duration> metadata_took{};  // the slowest request; empty if one has failed
  std::stop_source abandoned{};                    // nobody needs the answer any more

  // We cannot choose the broker that is asked for metadata. librdkafka draws lots among those to which it has sent something most
  // recently, in whole seconds. A slow broker is one of them, and soon the only one, since no other request follows a failed one. So
  // when an answer is overdue, we send a small request to our own leaders, and ask again. The last try gets the whole timeout, because
  // all brokers may have become slower. The partitions of an earlier answer would not do: the lag would miss a new one.
  rd_kafka_resp_err_t request_metadata(rd_kafka_topic_t* handle, const rd_kafka_metadata_t** answer) {
    const auto request = [&](int wait_ms) {
      const auto began = Clock::now();
      const rd_kafka_resp_err_t error = rd_kafka_metadata(client, 0, handle, answer, wait_ms);
      if (!error) metadata_took = std::max(metadata_took.value_or(0s), Clock::now() - began);
      return error;
    };
    const auto last_try_at = Clock::now() + 2s;
    const int patience_ms = std::min(static_cast<int>(patience.count()), timeout_ms);
    while (!probes.empty() && Clock::now() < last_try_at) {
      const rd_kafka_resp_err_t error = request(patience_ms);
      if (!error || abandoned.stop_requested()) return error;
      if (error != RD_KAFKA_RESP_ERR__TIMED_OUT) break;
      probe_leaders();
    }
    return abandoned.stop_requested() ? RD_KAFKA_RESP_ERR__TIMED_OUT : request(timeout_ms);
  }

  // The answers to the probes are not needed: a leader that was asked last is the one that librdkafka asks for metadata.
  void probe_leaders() const {
    constexpr int wait_ms = 50;
    const PartitionsHandle list(rd_kafka_topic_partition_list_new(static_cast<int>(probes.size())));
    for (const auto& [leader, probe] : probes)
      rd_kafka_topic_partition_list_add(list.get(), probe.first.c_str(), probe.second)->offset = RD_KAFKA_OFFSET_END;
    rd_kafka_offsets_for_times(client, list.get(), wait_ms);
  }

  // For a nullptr, librdkafka asks for all topics that the client has a handle of.
  void list_partitions(const std::vector<rd_kafka_topic_t*>& handles) {
    for (auto& [name, found] : topics) found.error = RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
    for (rd_kafka_topic_t* handle : handles) {
      const rd_kafka_metadata_t* raw = nullptr;
      if (const auto error = request_metadata(handle, &raw)) {
        for (auto& [name, found] : topics) found = {error, {}};
        with_leader.clear();
        metadata_took.reset();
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
      partition_of_leader[described.topic].try_emplace(partition.leader, partition.id);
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

  Round(rd_kafka_t* client, Times asked, Company of)
      : inquiry{client, {}}, times(std::move(asked)), company(std::move(of)) {}
  ~Round() { inquiry.abandoned.request_stop(); }
  Round(const Round&) = delete;
  Round& operator=(const Round&) = delete;

  [[nodiscard]] bool is_over() const { return has_ended || task.has_ended(); }
  [[nodiscard]] bool is_of_all() const { return company && company->empty(); }
};

AskingClient::AskingClient(const std::vector<Property>& properties, const std::string& group, int wake_fd)
    : consumer_({}, properties, options_for_asking(group)), of_group_(!group.empty()), wake_fd_(wake_fd) {}

std::shared_ptr<AskingClient::Round> AskingClient::ask(const std::string& topic, Times times, const Company& company,
                                                       const MetadataHints& hints) {
  const auto joined = std::ranges::find_if(waiting_, [&company](const auto& other) {
    return company && !other.expired() && other.lock()->company == company;
  });
  auto round = joined != waiting_.end() ? joined->lock() : nullptr;
  if (!round) {
    round = std::make_shared<Round>(consumer_.handle(), std::move(times), company);
    waiting_.push_back(round);
  }
  OffsetInquiry& inquiry = round->inquiry;
  inquiry.topics.try_emplace(topic);
  for (const auto& [leader, partition] : hints.partition_of_leader)
    inquiry.probes.try_emplace(leader, topic, partition);
  inquiry.patience = std::max(inquiry.patience, hints.patience);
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
  round_ = client_->ask(topic_, std::move(times), company, hints_);
}

bool OffsetReader::has_answer() const { return round_ && round_->is_over(); }

std::optional<std::vector<PartitionOffsets>> OffsetReader::answer() {
  if (!has_answer()) return std::nullopt;
  const auto round = std::exchange(round_, nullptr);
  if (!std::exchange(round->has_ended, true)) round->task.take();
  const Offsets& found = round->inquiry.topics.at(topic_);
  const bool has_failed = round->inquiry.failure && found.error == round->inquiry.failure;
  // Without metadata the reader stays in its company. Back in the common round, a reader of a slow broker would fail that for all.
  if (const auto took = round->inquiry.metadata_took) {
    hints_ = {round->inquiry.partition_of_leader[topic_], patience_after(*took)};
    choose_company(has_failed ? found.error : RD_KAFKA_RESP_ERR_NO_ERROR);
  }
  if (has_failed && round->inquiry.topics.size() > 1 && company_ != round->company) {
    ask({});
    return std::nullopt;
  }
  error_ = found.error;
  // A reader whose own broker is in trouble must not flood it with tries.
  if (has_failed || !round->inquiry.metadata_took)
    hints_.patience = std::max<std::chrono::milliseconds>(hints_.patience, 1s);
  if (found.error >= 0) client_->consumer().health().answered(Clock::now());  // negative errors are librdkafka's own
  return found.partitions;
}

void OffsetReader::choose_company(rd_kafka_resp_err_t failure) {
  failures_ = failure ? failures_ + 1 : 0;
  std::set<std::int32_t> leaders;
  for (const auto& [leader, partition] : hints_.partition_of_leader) leaders.insert(leader);
  if (!failure)
    company_.emplace();
  else if (is_of_broker(failure, failures_))
    company_ = std::move(leaders);
  else
    company_.reset();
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
