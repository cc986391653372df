#include "kafka/consumer.hpp"

#include <algorithm>
#include <future>
#include <set>
#include <thread>

#include "kafka/callbacks.hpp"
#include "kafka/conf.hpp"
#include "kafka/failure.hpp"
#include "kafka/log.hpp"
#include "kafka/offsets.hpp"

namespace outbox::kafka {

namespace {

Conf configure(const std::vector<Property>& properties, const std::string& group) {
  Conf conf({{"client.id", "outbox"}}, properties);
  conf.set({
      {"enable.auto.commit", "false"},
      {"enable.auto.offset.store", "false"},
      {"auto.offset.reset", "error"},
      {"allow.auto.create.topics", "false"},
      {"enable.partition.eof", "true"},
      {"check.crcs", "true"},
      {"queued.max.messages.kbytes", "32768"},
      {"fetch.wait.max.ms", "250"},  // a broker answers in order, so every other request may wait for so long
      {"isolation.level", "read_committed"},
      // librdkafka would go on at the old offset in a topic that is deleted and created again. With these it reports the topic as
      // missing at once, and waits for longer than it takes to ask for the offsets.
      {"topic.metadata.propagation.max.ms", "0"},
      {"fetch.error.backoff.ms", "2000"},
  });
  // Since 2.2; by default a full queue is not filled up for a second.
  if (!conf.get("fetch.queue.backoff.ms").empty()) conf.set({{"fetch.queue.backoff.ms", "20"}});
  // kafka-consumer-groups.sh counts the lag up to the high watermark, open transactions included.
  if (!group.empty()) conf.set({{"group.id", group}, {"isolation.level", "read_uncommitted"}});
  return conf;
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

Health trouble(rd_kafka_resp_err_t error, const std::string& what) {
  constexpr auto state = Health::State::backing_off;
  if (error == RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART || error == RD_KAFKA_RESP_ERR__UNKNOWN_TOPIC)
    return {state, Code::topic_missing, "the topic does not exist; it is read once it is created"};
  if (error == RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED)
    return {state, Code::may_not_read, "Kafka does not let this client read the topic: it needs an ACL for Read"};
  if (error == RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED)
    return {state, Code::may_not_read, "Kafka does not let this client see the group: it needs an ACL for Describe"};
  return {state, Code::cannot_read, what + ": " + rd_kafka_err2str(error)};
}

}  // namespace

struct Consumer::Impl {
  Scrubber scrub;
  bool of_group;
  int wake_fd;
  Log log{};
  HealthWatch health{};
  Callbacks callbacks{health};
  KafkaHandle client{};
  TopicHandle topic{};
  QueueHandle events{};
  QueueHandle records{};
  std::set<std::int32_t> started{};
  std::map<std::int32_t, rd_kafka_resp_err_t> fetch_errors{};
  rd_kafka_resp_err_t answer_error{};
  // Before 2.3 librdkafka has only blocking calls for offsets, and a broker that is down would hold up all other consumers. The
  // thread knows nothing but the client.
  std::future<Offsets> answer{};
  std::jthread asking{};
};

Consumer::Consumer(const std::vector<Property>& properties, const std::string& topic, const std::string& group,
                   int wake_fd)
    : impl_(new Impl{Scrubber(properties), !group.empty(), wake_fd}) {
  Conf conf = configure(properties, group);
  std::string error = conf.error();
  ConfHandle handle = conf.take();
  impl_->callbacks.use_in(handle.get());
  rd_kafka_conf_set_events(handle.get(), RD_KAFKA_EVENT_ERROR | RD_KAFKA_EVENT_LOG);
  if (error.empty()) impl_->client = make_client(RD_KAFKA_CONSUMER, std::move(handle), error);
  rd_kafka_t* client = impl_->client.get();
  if (client) impl_->topic.reset(rd_kafka_topic_new(client, topic.c_str(), nullptr));
  if (!impl_->topic) {
    impl_->health.unconfigured(client ? rd_kafka_err2str(rd_kafka_last_error()) : impl_->scrub(error));
    return;
  }
  impl_->events.reset(rd_kafka_queue_get_main(client));
  impl_->records.reset(rd_kafka_queue_new(client));
  rd_kafka_set_log_queue(client, impl_->events.get());
  rd_kafka_queue_io_event_enable(impl_->records.get(), wake_fd, "r", 1);
}

Consumer::~Consumer() {
  impl_->callbacks.end();
  while (!impl_->started.empty()) stop(*impl_->started.begin());
}

void Consumer::start(std::int32_t partition, std::int64_t offset) {
  if (!impl_->topic || impl_->started.contains(partition)) return;
  if (rd_kafka_consume_start_queue(impl_->topic.get(), partition, offset, impl_->records.get()) == 0)
    impl_->started.insert(partition);
  else
    impl_->fetch_errors[partition] = rd_kafka_last_error();
}

// librdkafka leaves out what is still in the queue of a partition that was stopped.
void Consumer::stop(std::int32_t partition) {
  if (impl_->started.erase(partition) > 0) rd_kafka_consume_stop(impl_->topic.get(), partition);
}

std::optional<Fetched> Consumer::take() {
  if (!impl_->topic) return std::nullopt;
  while (MessageHandle message{rd_kafka_consume_queue(impl_->records.get(), 0)}) {
    if (!impl_->started.contains(message->partition)) continue;
    if (!message->err || message->err == RD_KAFKA_RESP_ERR__PARTITION_EOF) {
      impl_->fetch_errors.erase(message->partition);
      return unpack(std::move(message));
    }
    // librdkafka would go on behind a batch that it cannot read.
    impl_->fetch_errors[message->partition] = message->err;
    stop(message->partition);
  }
  return std::nullopt;
}

void Consumer::ask(Times times) {
  std::packaged_task<Offsets()> task([&its = std::as_const(*impl_), times = std::move(times)] {
    return its.topic ? read_offsets(its.client.get(), its.topic.get(), times, its.of_group) : Offsets{};
  });
  impl_->answer = task.get_future();
  const SignalsBlocked no_signals;
  impl_->asking = std::jthread([task = std::move(task), wake_fd = impl_->wake_fd]() mutable {
    task();
    [[maybe_unused]] const auto written = ::write(wake_fd, "a", 1);
  });
}

std::optional<std::vector<PartitionOffsets>> Consumer::answer() {
  if (!impl_->answer.valid() || impl_->answer.wait_for(Clock::duration{}) != std::future_status::ready)
    return std::nullopt;
  Offsets found = impl_->answer.get();
  impl_->answer_error = found.error;
  if (found.error >= 0) impl_->health.answered(Clock::now());  // negative errors are librdkafka's own
  return std::move(found.partitions);
}

std::vector<LogLine> Consumer::poll() {
  if (!impl_->topic) return {};
  while (const EventHandle event{rd_kafka_queue_poll(impl_->events.get(), 0)}) {
    const char* facility = nullptr;
    const char* text = nullptr;
    int severity = 0;
    if (rd_kafka_event_type(event.get()) == RD_KAFKA_EVENT_ERROR) {
      const std::string reason = impl_->scrub(without_counts(rd_kafka_event_error_string(event.get())));
      impl_->health.error(rd_kafka_event_error(event.get()), reason, Clock::now());
    } else if (rd_kafka_event_log(event.get(), &facility, &text, &severity) == 0) {
      // The foreign server has options for producers, too.
      if (std::string_view(facility) != "CONFWARN") impl_->log.add(severity, impl_->scrub(text), Clock::now());
    }
  }
  return impl_->log.take();
}

Health Consumer::health() const {
  if (impl_->health.in_trouble()) return impl_->health.get(Clock::now());
  // Without the right librdkafka finds no coordinator, and goes on looking for one.
  const std::string hint = impl_->of_group ? " (is there an ACL for Describe on the group?)" : "";
  if (impl_->answer_error) return trouble(impl_->answer_error, "Kafka does not tell the offsets" + hint);
  if (impl_->fetch_errors.empty()) return {};
  const auto [partition, error] = *impl_->fetch_errors.begin();
  return trouble(error, "partition " + std::to_string(partition) + " cannot be fetched");
}

}  // namespace outbox::kafka
