#include "base/kafka/range_reader.hpp"

#include <poll.h>

#include <utility>

namespace outbox::kafka {

namespace {

constexpr std::size_t range_fetch_bytes = std::size_t{1024} * 1024;

}  // namespace

RangeReader::RangeReader(const std::vector<Property>& properties, const std::string& first_topic, Isolation isolation)
    : fetcher_(
          std::make_shared<FetchClient>(
              properties, range_fetch_bytes, pipe_.write_end(),
              std::vector<Property>{
                  {"isolation.level", isolation == Isolation::read_committed ? "read_committed" : "read_uncommitted"},
                  {"fetch.wait.max.ms", "10"}}),
          first_topic) {}

bool RangeReader::connect() {
  constexpr int turn_ms = 250;
  constexpr std::chrono::seconds to_connect{2};
  Consumer& client = fetcher_.client();
  if (client.handle() == nullptr) return false;
  const rd_kafka_metadata_t* raw = nullptr;
  const auto error = rd_kafka_metadata(client.handle(), 0, nullptr, &raw, turn_ms);
  const MetadataHandle answer(error == RD_KAFKA_RESP_ERR_NO_ERROR ? raw : nullptr);
  client.poll();
  if (error != RD_KAFKA_RESP_ERR__TRANSPORT) {
    client.health().answered(Clock::now());
    return true;
  }
  // Newer versions of librdkafka do not say so while they know only the brokers of bootstrap.servers.
  if (Clock::now() - made_at_ >= to_connect)
    client.health().error(RD_KAFKA_RESP_ERR__ALL_BROKERS_DOWN, {}, Clock::now());
  return false;
}

Health RangeReader::health() { return fetcher_.client().health().get(Clock::now()); }

Offsets RangeReader::offsets_of(const std::string& topic, std::int64_t time_ms) {
  const TopicHandle handle = fetcher_.client().open(topic);
  if (!handle) return {RD_KAFKA_RESP_ERR_TOPIC_EXCEPTION, {}};
  return read_offsets_at(fetcher_.client().handle(), handle.get(), time_ms);
}

Configuration RangeReader::configuration_of(const std::string& topic, const std::atomic<bool>& stopped) {
  return describe_configs(fetcher_.client().handle(), {&topic, 1}, nullptr, stopped).topics[topic];
}

void RangeReader::start(const std::string& topic, std::span<const Range> ranges) {
  fetcher_.switch_to(topic);
  ranges_.clear();
  error_ = RD_KAFKA_RESP_ERR_NO_ERROR;
  for (const Range& range : ranges) {
    if (range.begin >= range.end) continue;
    ranges_[range.partition] = range;
    fetcher_.start(range.partition, range.begin);
  }
}

std::deque<Record> RangeReader::next() {
  constexpr int turn_ms = 50;
  pollfd readable{pipe_.read_end(), POLLIN, 0};
  ::poll(&readable, 1, turn_ms);
  pipe_.drain();
  fetcher_.client().poll();
  std::deque<Record> records = fetcher_.take();
  std::erase_if(records, [this](const Record& record) {
    const auto found = ranges_.find(record.partition);
    if (found == ranges_.end()) return true;
    Range& range = found->second;
    const bool is_beyond = record.is_end || record.offset >= range.end;
    if (is_beyond || record.next() == range.end || --range.most_records == 0) {
      fetcher_.stop(record.partition);
      ranges_.erase(found);
    }
    return is_beyond;
  });
  handle_errors();
  return records;
}

// The fetcher has stopped a partition that has an error.
void RangeReader::handle_errors() {
  std::erase_if(ranges_, [this](const auto& entry) {
    const std::int32_t partition = entry.first;
    if (fetcher_.is_started(partition)) return false;
    const auto error = fetcher_.error_of(partition);
    if (error == RD_KAFKA_RESP_ERR__AUTO_OFFSET_RESET && fetcher_.start_behind_retention(partition)) return false;
    error_ = error;
    return true;
  });
}

}  // namespace outbox::kafka
