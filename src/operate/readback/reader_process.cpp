// The process that reads a topic for a session; reader.hpp has the protocol. It ends when its session no longer listens.
#include <algorithm>
#include <atomic>
#include <chrono>
#include <string>
#include <vector>

#include "base/pg/error.hpp"
#include "operate/readback/reader.hpp"
#include "operate/readback/whole.hpp"

extern "C" PGDLLEXPORT void outbox_verify_main(Datum argument);

namespace outbox::readback {

namespace {

using kafka::Clock;

kafka::RangeReader* range_reader =
    nullptr;  // a raw pointer: an exit callback deletes it, as an exit runs no destructors

// librdkafka's threads must be gone before the process ends.
void end_client(int, Datum) { delete std::exchange(range_reader, nullptr); }

// When the record's message was enqueued. A broker that stamps records itself does so later, perhaps much later, and a producer may
// give an earlier time. A UUIDv7 is made with its message, or before that.
std::int64_t time_of(const kafka::Record& record, const std::optional<message::Fingerprint>& print) {
  if (!print) return record.timestamp_ms;
  const bool is_of_broker = print->timestamp_ms == message::Fingerprint::any_time;
  if (print->id[6] >> 4 != 7) return is_of_broker ? record.timestamp_ms : print->timestamp_ms;
  std::int64_t id_ms = 0;
  for (std::size_t i = 0; i < 6; i++) id_ms = id_ms << 8 | print->id[i];
  return is_of_broker ? id_ms : std::max(id_ms, print->timestamp_ms);
}

class Conversation {
 public:
  explicit Conversation(process::Session& session) : session_(session) {}

  void run() {
    const std::vector<kafka::Property> properties = take_request();
    range_reader = new kafka::RangeReader(properties, topic_, isolation_);
    connect();
    const auto offsets = read_offsets();
    const std::atomic<bool> never = false;
    kafka::Configuration configuration = range_reader->configuration_of(topic_, never);
    if (const auto retention_ms = kafka::tombstone_retention_ms(configuration))
      send(Answer::tombstone_retention, std::to_string(*retention_ms));
    const std::string policy = configuration["cleanup.policy"];
    if (policy.find("compact") != std::string::npos)
      send(policy == "compact" ? Answer::compacted : Answer::compacted_and_deleted, {});
    else if (!policy.empty())
      send(Answer::not_compacted, {});
    send(Answer::offsets, bytes_of(offsets));
    for (;;) {
      std::vector<kafka::Range> ranges = values_in<kafka::Range>(session_.receive());
      if (is_whole_ && ranges.empty())
        for (const kafka::PartitionOffsets& partition : read_offsets())
          ranges.push_back({partition.partition, partition.first, partition.end});
      read_records(ranges);
      send(Answer::offsets, bytes_of(read_offsets()));
    }
  }

 private:
  void send(Answer answer, std::string_view bytes) { session_.send(static_cast<char>(answer) + std::string(bytes)); }

  [[noreturn]] void fail(Answer answer, const std::string& why) {
    send(answer, why);
    throw process::Session::Ended{};
  }

  void check(rd_kafka_resp_err_t error) {
    if (error == RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART) fail(Answer::topic_missing, "Kafka does not know the topic");
    if (error == RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED)
      fail(Answer::forbidden, "Kafka does not let this client read the topic");
    if (error) fail(Answer::failed, std::string("The error is: ") + rd_kafka_err2str(error));
  }

  std::vector<kafka::Property> take_request() {
    const std::vector<std::string> words = process::unpack_words(session_.receive());
    topic_ = words.at(0);
    since_ms_ = std::stoll(words.at(1));
    if (words.at(2) == "committed") isolation_ = kafka::Isolation::read_committed;
    is_whole_ = words.at(2) == "committed" || words.at(2) == "all";
    if (!is_whole_) until_ms_ = std::stoll(words.at(2));
    return process::properties_in(std::span(words).subspan(3));
  }

  void connect() {
    const auto deadline = Clock::now() + std::chrono::seconds(10);
    while (!range_reader->connect()) {
      const kafka::Health health = range_reader->health();
      if (Clock::now() >= deadline || (health.state != kafka::Health::State::ok && health.code != Code::brokers_down))
        fail(Answer::failed, "There is no connection: " + health.reason);
      send(Answer::working, {});
    }
  }

  // The leader of a new or a moved partition needs a moment.
  std::vector<kafka::PartitionOffsets> read_offsets() {
    kafka::Offsets offsets = range_reader->offsets_of(topic_, since_ms_);
    for (int i = 0; i < 25 && offsets.error == RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION; i++) {
      pg_usleep(200'000);
      offsets = range_reader->offsets_of(topic_, since_ms_);
    }
    check(offsets.error);
    return std::move(offsets.partitions);
  }

  void read_records(const std::vector<kafka::Range>& ranges) {
    constexpr std::chrono::seconds stall{60};
    auto deadline = Clock::now() + stall;
    std::string bytes;
    for (range_reader->start(topic_, ranges); !range_reader->done(); bytes.clear()) {
      // The records end before anything is sent: sending may end the process, and with it their client.
      bool has_read = false;
      for (const kafka::Record& record : range_reader->next()) {
        has_read = true;
        if (is_whole_)
          append_whole(record, bytes);
        else
          append(item_of(record), bytes);
      }
      check(range_reader->error());
      if (has_read) deadline = Clock::now() + stall;
      if (Clock::now() >= deadline) fail(Answer::failed, "Kafka has sent no record for a minute");
      send(Answer::records, bytes);
    }
  }

  template <class T>
  static void append(const T& value, std::string& to) {
    to.append(reinterpret_cast<const char*>(&value), sizeof value);
  }

  [[nodiscard]] Item item_of(const kafka::Record& record) const {
    const auto print = message::fingerprint_of(record);
    const std::int64_t time_ms = time_of(record, print);
    Item item{print.value_or(message::Fingerprint{})};
    if (record.key) item.key = key_in_partition(message::hash_of_key(*record.key, 0), record.partition);
    item.offset = record.offset;
    item.partition = record.partition;
    item.is_in_period = since_ms_ <= time_ms && time_ms < until_ms_;
    return item;
  }

  process::Session& session_;
  std::string topic_;
  std::int64_t since_ms_ = 0;
  std::int64_t until_ms_ = 0;
  bool is_whole_ = false;
  kafka::Isolation isolation_ = kafka::Isolation::read_uncommitted;
};

void read_for(process::Session& session) {
  pg::call([] { before_shmem_exit(end_client, 0); });
  Conversation(session).run();
}

}  // namespace
}  // namespace outbox::readback

void outbox_verify_main(Datum argument) { outbox::process::run_helper(argument, outbox::readback::read_for); }
