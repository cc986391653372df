#include "base/kafka/fetch_client.hpp"

namespace outbox::kafka {

namespace {

// Since 2.2 a broker's thread looks at a full queue again after fetch.queue.backoff.ms. Before, it sleeps for a second.
bool has_queue_backoff() { return rd_kafka_version() >= 0x020200ff; }
// Since 2.5 a topic is fetched by its ID. Only the debug log tells when that has changed; see Consumer::reconnects().
bool has_topic_ids() { return rd_kafka_version() >= 0x020500ff; }

std::vector<Property> options_of_fetcher(std::size_t fetch_bytes, const std::vector<Property>& fixed) {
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
      // Long enough for Fetcher::was_interrupted(): librdkafka would go on at the old offset in a new topic of the same name.
      {"fetch.error.backoff.ms", "2000"},
  };
  if (has_queue_backoff()) options.emplace_back("fetch.queue.backoff.ms", "5");
  if (has_topic_ids()) options.emplace_back("debug", "metadata");  // librdkafka adds it to the operator's list
  options.insert(options.end(), fixed.begin(), fixed.end());
  return options;
}

}  // namespace

// On a slow link or under a quota a fetch takes longer than our other requests may.
FetchClient::FetchClient(const std::vector<Property>& properties, std::size_t fetch_bytes, int wake_fd,
                         const std::vector<Property>& fixed)
    : consumer_({{"socket.timeout.ms", "60000"}}, properties, options_of_fetcher(fetch_bytes, fixed)) {
  for (const auto& [name, value] : properties) {
    if (name == "sasl.username") username_ = value;
    if (name == "sasl.password") password_ = value;
  }
  if (consumer_.handle() == nullptr) return;
  queue_.reset(rd_kafka_queue_new(consumer_.handle()));
  rd_kafka_queue_io_event_enable(queue_.get(), wake_fd, "r", 1);
}

rd_kafka_topic_t* FetchClient::open(const std::string& topic, Inbox* inbox) {
  Topic& opened = topics_[topic];
  if (!opened.handle) opened.handle = consumer_.open(topic);
  if (opened.handle) opened.inbox = inbox;
  return opened.handle.get();
}

bool FetchClient::is_open(const std::string& topic) const {
  return topics_.contains(topic) && topics_.at(topic).inbox != nullptr;
}

rd_kafka_resp_err_t FetchClient::start(rd_kafka_topic_t* topic, std::int32_t partition, std::int64_t offset) {
  stopped_at_.erase({topic, partition});
  if (rd_kafka_consume_start_queue(topic, partition, offset, queue_.get()) != 0) return rd_kafka_last_error();
  return RD_KAFKA_RESP_ERR_NO_ERROR;
}

// librdkafka leaves out what is still in the queue of a partition that was stopped.
void FetchClient::stop(rd_kafka_topic_t* topic, std::int32_t partition) {
  rd_kafka_consume_stop(topic, partition);
  stopped_at_[{topic, partition}] = Clock::now();
}

// Markers of transactions fill the queue, too, and are never returned. So does a barrier for each partition that is started or stopped.
void FetchClient::receive() {
  if (!queue_) return;
  drop_late_records();
  if (rd_kafka_queue_length(queue_.get()) == 0) return;
  while (MessageHandle message{rd_kafka_consume_queue(queue_.get(), 0)}) {
    const auto topic = message->rkt ? topics_.find(rd_kafka_topic_name(message->rkt)) : topics_.end();
    if (topic != topics_.end() && topic->second.inbox) topic->second.inbox->push_back(std::move(message));
  }
  wake_brokers();
}

// An answer that is being unpacked during a stop ends up in a queue of the partition's own, and would stay there until its next start.
void FetchClient::drop_late_records() {
  const auto long_ago = Clock::now() - std::chrono::seconds{2};
  std::erase_if(stopped_at_, [&](const auto& entry) {
    while (MessageHandle{rd_kafka_consume(entry.first.first, entry.first.second, 0)}) {
    }
    return entry.second < long_ago;
  });
}

// Setting the credentials that it has is the one call of librdkafka 2.0 and 2.1 that wakes all threads and sends nothing.
void FetchClient::wake_brokers() {
  if (has_queue_backoff()) return;
  const ErrorHandle error(rd_kafka_sasl_set_credentials(consumer_.handle(), username_.c_str(), password_.c_str()));
}

}  // namespace outbox::kafka
