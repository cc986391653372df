#include "kafka/fetcher.hpp"

#include <algorithm>

namespace outbox::kafka {

namespace {

// Since 2.2 a broker's thread looks at a full queue again after fetch.queue.backoff.ms. Before, it sleeps for a second.
bool has_queue_backoff() { return rd_kafka_version() >= 0x020200ff; }

std::vector<Property> options_of_fetcher(std::size_t fetch_bytes) {
  std::vector<Property> options{
      {"auto.offset.reset", "error"},
      {"enable.partition.eof", "true"},
      {"check.crcs", "true"},
      {"isolation.level", "read_committed"},
      {"queued.min.messages", "1"},
      {"message.max.bytes", "1000"},  // librdkafka refuses a smaller fetch.max.bytes, and has no other use for it here
      {"fetch.max.bytes", std::to_string(fetch_bytes)},
      {"max.partition.fetch.bytes", std::to_string(fetch_bytes)},
      {"fetch.wait.max.ms", "250"},  // a partition that is started joins only the next fetch
      // Long enough for the topic to be reported as missing: librdkafka would go on at the old offset in a new one of that name.
      {"fetch.error.backoff.ms", "2000"},
  };
  if (has_queue_backoff()) options.emplace_back("fetch.queue.backoff.ms", "5");
  return options;
}

std::optional<std::string_view> view(const void* data, std::size_t size) {
  if (data == nullptr) return std::nullopt;
  return std::string_view(static_cast<const char*>(data), size);
}

Fetched unpack(MessageHandle message) {
  Fetched fetched;
  fetched.partition = message->partition;
  fetched.offset = message->offset;
  fetched.is_end = message->err == RD_KAFKA_RESP_ERR__PARTITION_EOF;
  if (fetched.is_end) return fetched;
  fetched.timestamp_ms = rd_kafka_message_timestamp(message.get(), nullptr);
  fetched.key = view(message->key, message->key_len);
  fetched.payload = view(message->payload, message->len);
  if (rd_kafka_headers_t* headers = nullptr; !rd_kafka_message_headers(message.get(), &headers)) {
    const char* name = nullptr;
    const void* value = nullptr;
    for (std::size_t i = 0, size = 0; !rd_kafka_header_get_all(headers, i, &name, &value, &size); i++)
      fetched.headers.push_back({name, view(value, size)});
    std::ranges::stable_sort(fetched.headers, {}, &Fetched::Header::name);
  }
  fetched.memory = std::move(message);
  return fetched;
}

}  // namespace

std::size_t Fetched::bytes() const {
  constexpr std::size_t of_record = 500;
  constexpr std::size_t of_header = 120;
  std::size_t sum = of_record + key.value_or("").size() + payload.value_or("").size();
  // librdkafka copies the headers out of the answer.
  for (const Header& header : headers) sum += of_header + 2 * (header.name.size() + header.value.value_or("").size());
  return sum;
}

// FNV-1a, which is the same on every platform.
std::int64_t Fetched::fingerprint() const {
  const std::string time = std::to_string(timestamp_ms);
  std::uint64_t hash = 0xcbf29ce484222325U;
  for (const std::string_view part : {std::string_view(time), key.value_or(""), payload.value_or("")})
    for (const char byte : part) hash = (hash ^ static_cast<unsigned char>(byte)) * 0x100000001b3U;
  return static_cast<std::int64_t>(hash);
}

// On a slow link or under a quota a fetch takes longer than our other requests may.
Fetcher::Fetcher(const std::vector<Property>& properties, const std::string& topic, std::size_t fetch_bytes,
                 int wake_fd)
    : client_({{"socket.timeout.ms", "60000"}}, properties, options_of_fetcher(fetch_bytes)),
      topic_(client_.open(topic)) {
  for (const auto& [name, value] : properties) {
    if (name == "sasl.username") username_ = value;
    if (name == "sasl.password") password_ = value;
  }
  if (!topic_) return;
  records_.reset(rd_kafka_queue_new(client_.handle()));
  rd_kafka_queue_io_event_enable(records_.get(), wake_fd, "r", 1);
}

void Fetcher::start(std::int32_t partition, std::int64_t offset) {
  if (!topic_) return;
  if (rd_kafka_consume_start_queue(topic_.get(), partition, offset, records_.get()) == 0)
    started_.insert_or_assign(partition, Partition{offset});
  else
    errors_[partition] = rd_kafka_last_error();
}

// librdkafka leaves out what is still in the queue of a partition that was stopped.
void Fetcher::stop(std::int32_t partition) {
  const auto stopped = started_.extract(partition);
  if (stopped && !stopped.mapped().paused) rd_kafka_consume_stop(topic_.get(), partition);
}

void Fetcher::stop_all() {
  while (!started_.empty()) stop(started_.begin()->first);
  while (records_ && MessageHandle{rd_kafka_consume_queue(records_.get(), 0)}) {
  }
}

std::deque<Fetched> Fetcher::take() {
  std::deque<Fetched> records;
  if (!topic_) return records;
  const auto now = Clock::now();
  // Markers of transactions fill the queue, too, and are never returned.
  const bool was_full = rd_kafka_queue_length(records_.get()) > 0;
  while (MessageHandle message{rd_kafka_consume_queue(records_.get(), 0)}) {
    // Kafka always sends the first batch, so nothing is too large: librdkafka says so of a batch that compaction has emptied.
    if (!is_started(message->partition) || message->err == RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE) continue;
    if (!message->err || message->err == RD_KAFKA_RESP_ERR__PARTITION_EOF) {
      note(records.emplace_back(unpack(std::move(message))), now);
    } else {  // librdkafka would go on behind a batch that it cannot read
      errors_[message->partition] = message->err;
      stop(message->partition);
    }
  }
  if (!records.empty()) {
    taken_at_ = now;
    client_.health().answered(now);
  }
  take_turns(now);
  if (was_full || !records.empty()) wake_brokers();
  return records;
}

void Fetcher::note(const Fetched& record, Clock::time_point now) {
  errors_.erase(record.partition);
  Partition& its = started_.at(record.partition);
  its.next = record.next();
  its.read_up_to = record.is_end ? std::max(its.next, high_watermark(record.partition)) : its.next;
  its.served_at = now;
}

// As of the last fetch, which tells it for all partitions, also for those that it has no room for.
std::int64_t Fetcher::high_watermark(std::int32_t partition) const {
  std::int64_t low = -1;
  std::int64_t high = -1;
  rd_kafka_get_watermark_offsets(client_.handle(), rd_kafka_topic_name(topic_.get()), partition, &low, &high);
  return high;
}

bool Fetcher::is_behind() const {
  return std::ranges::any_of(started_, [this](const auto& entry) {
    return entry.second.read_up_to < 0 || entry.second.read_up_to < high_watermark(entry.first);
  });
}

// A broker fills its answer from the first partitions of the request, and after a full queue librdkafka begins with the same ones. So
// while a partition with records has not been served for a second, those that are served pause. That ends after a second without
// records, as the broker of the one that waits may be away.
void Fetcher::take_turns(Clock::time_point now) {
  constexpr std::chrono::seconds longest_wait{1};
  const auto is_passed_over = [&](const auto& entry) {
    const auto& [partition, its] = entry;
    return !its.paused && its.served_at < now - longest_wait &&
           std::max(its.next, its.read_up_to) < high_watermark(partition);
  };
  const bool pausing = std::ranges::any_of(started_, is_passed_over);
  const bool in_vain = pausing && taken_at_ < now - longest_wait;
  for (auto& [partition, its] : started_) {
    if (pausing && !in_vain) {
      if (its.served_at == now && !std::exchange(its.paused, true)) rd_kafka_consume_stop(topic_.get(), partition);
    } else if (std::exchange(its.paused, false)) {
      rd_kafka_consume_start_queue(topic_.get(), partition, its.next, records_.get());
    } else if (in_vain) {
      its.served_at = now;
    }
  }
}

// Setting the credentials that it has is the one call of librdkafka 2.0 and 2.1 that wakes all threads and sends nothing.
void Fetcher::wake_brokers() {
  if (has_queue_backoff() || started_.empty()) return;
  const ErrorHandle error(rd_kafka_sasl_set_credentials(client_.handle(), username_.c_str(), password_.c_str()));
}

rd_kafka_resp_err_t Fetcher::error_of(std::int32_t partition) const {
  return errors_.contains(partition) ? errors_.at(partition) : RD_KAFKA_RESP_ERR_NO_ERROR;
}

Health Fetcher::health() const {
  if (client_.health().in_trouble() && is_behind()) return client_.health().get(Clock::now());
  if (errors_.empty()) return {};
  const auto [partition, error] = *errors_.begin();
  return trouble_of(error, "partition " + std::to_string(partition) + " cannot be fetched");
}

}  // namespace outbox::kafka
