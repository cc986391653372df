#include "base/kafka/beat_group.hpp"

#include <algorithm>
#include <span>
#include <thread>

namespace outbox::kafka {

namespace {

// A timeout covers the whole call, with the search for a broker and the login there. Those go on afterwards, so a
// distant Kafka answers a later call.
constexpr int beat_request_ms = 3000;
constexpr int topic_list_ms = 10'000;

PartitionsHandle first_partitions_of(const BeatGroup::Topics& topics, std::int64_t offset) {
  PartitionsHandle list(rd_kafka_topic_partition_list_new(static_cast<int>(topics.size())));
  for (const std::string& topic : topics)
    rd_kafka_topic_partition_list_add(list.get(), topic.c_str(), 0)->offset = offset;
  return list;
}

}  // namespace

std::optional<BeatGroup::Topics> BeatGroup::list_topics() {
  const rd_kafka_metadata_t* answer = nullptr;
  error_ = rd_kafka_metadata(client_.handle(), 1, nullptr, &answer, topic_list_ms);
  if (error_) return std::nullopt;
  const MetadataHandle metadata(answer);
  Topics topics;
  for (const auto& topic : std::span(metadata->topics, static_cast<std::size_t>(metadata->topic_cnt)))
    if (topic.partition_cnt > 0) topics.insert(topic.topic);
  return topics;
}

std::optional<BeatGroup::Beats> BeatGroup::read(const Topics& topics) {
  const PartitionsHandle list = first_partitions_of(topics, RD_KAFKA_OFFSET_INVALID);
  error_ = rd_kafka_committed(client_.handle(), list.get(), beat_request_ms);
  client_.result();
  if (client_.is_group_refused()) error_ = RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED;
  Beats beats;
  for (const auto& found : std::span(list->elems, static_cast<std::size_t>(list->cnt))) {
    // The rights on a topic are often deleted with it, and the beat has then moved.
    const bool is_gone = found.err == RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART ||
                         found.err == RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED;
    if (!error_ && !is_gone) error_ = found.err;
    if (found.metadata_size > 0)
      beats[found.topic] = {std::string(static_cast<const char*>(found.metadata), found.metadata_size), found.offset};
  }
  return error_ ? std::nullopt : std::optional(std::move(beats));
}

std::optional<std::int64_t> BeatGroup::end_of(const std::string& topic) {
  const PartitionsHandle list = first_partitions_of({topic}, RD_KAFKA_OFFSET_END);
  const rd_kafka_resp_err_t error = rd_kafka_offsets_for_times(client_.handle(), list.get(), beat_request_ms);
  error_ = error ? error : list->elems[0].err;
  return error_ || list->elems[0].offset < 0 ? std::nullopt : std::optional(list->elems[0].offset);
}

bool BeatGroup::commit(const std::string& topic, const Beat& beat, const std::function<bool()>& gives_up) {
  using namespace std::chrono_literals;
  client_.commit(topic, {{0, beat.offset}}, beat.text);
  std::optional<rd_kafka_resp_err_t> result;
  for (auto wait = 1ms; !(result = client_.result()) && !gives_up(); wait = std::min(2 * wait, 50ms))
    std::this_thread::sleep_for(wait);
  error_ = result.value_or(RD_KAFKA_RESP_ERR__TIMED_OUT);
  return !error_;
}

}  // namespace outbox::kafka
