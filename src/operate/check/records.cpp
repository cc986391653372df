// Reads some of a topic's newest records, and reports what they say about the producer that outbox is to replace.
#include <algorithm>

#include "base/kafka/range_reader.hpp"
#include "operate/check/sample.hpp"
#include "operate/check/steps.hpp"

namespace outbox::check {

namespace {

constexpr std::int64_t most_sampled_records = 500;
constexpr std::size_t most_sampled_partitions = 50;
constexpr std::size_t most_sampled_bytes = std::size_t{16} * 1024 * 1024;

// The partitions are spread over all that have records, since the last ones may have been added later.
std::vector<kafka::Range> newest_ranges(std::vector<kafka::PartitionOffsets> partitions) {
  std::erase_if(partitions,
                [](const auto& partition) { return partition.first < 0 || partition.first >= partition.end; });
  const std::size_t count = std::min(partitions.size(), most_sampled_partitions);
  std::vector<kafka::Range> ranges;
  for (std::size_t i = 0; i < count; i++) {
    const kafka::PartitionOffsets& chosen = partitions[i * partitions.size() / count];
    const std::int64_t share = most_sampled_records / static_cast<std::int64_t>(count);
    ranges.push_back({chosen.partition, std::max(chosen.first, chosen.end - share), chosen.end});
  }
  return ranges;
}

Writer writer_of(const kafka::Record& record) {
  constexpr std::size_t uuid_length = 36;
  constexpr std::size_t version_at = 14;
  Writer writer = Writer::other;
  for (const auto& [name, value] : record.headers) {
    if (name == kafka::own_id_header) return Writer::outbox;
    if (name == kafka::id_header && value && value->size() == uuid_length && std::ranges::count(*value, '-') == 4)
      writer = (*value)[version_at] == '7' ? Writer::outbox : Writer::unknown;
  }
  return writer;
}

SampledRecord sampled(const kafka::Record& record) {
  SampledRecord kept{record.partition, record.timestamp_ms, std::string(record.key.value_or("")), writer_of(record)};
  for (const auto& [name, value] : record.headers)
    kept.headers[std::string(name)] = std::hash<std::string_view>{}(value.value_or(""));
  return kept;
}

// Fills the sample until the limit of time or bytes is reached. Returns the error that has ended the reading.
rd_kafka_resp_err_t read_sample(const std::vector<kafka::Property>& properties, const std::vector<kafka::Range>& ranges,
                                Sample& sample, const Report& report) {
  const auto deadline = kafka::Clock::now() + step_timeout;
  kafka::RangeReader reader(properties, sample.topic);
  while (!reader.connect()) {
    report.throw_if_ended();
    if (kafka::Clock::now() >= deadline) return RD_KAFKA_RESP_ERR__TIMED_OUT;
  }
  reader.start(sample.topic, ranges);
  for (std::size_t bytes = 0; !reader.done() && bytes < most_sampled_bytes; report.throw_if_ended()) {
    if (kafka::Clock::now() >= deadline) return RD_KAFKA_RESP_ERR__TIMED_OUT;
    for (const kafka::Record& record : reader.next()) {
      if (bytes >= most_sampled_bytes) break;
      bytes += record.bytes();
      sample.records.push_back(sampled(record));
    }
  }
  return reader.error();
}

}  // namespace

void check_records(Client& client, const std::vector<kafka::Property>& properties, const Topic& topic, Report& report) {
  const kafka::TopicHandle handle = client.open(topic.name);
  const kafka::Offsets offsets = kafka::read_offsets_at(client.handle(), handle.get(), RD_KAFKA_OFFSET_END);
  const std::vector<kafka::Range> ranges = newest_ranges(offsets.partitions);
  Sample sample{topic.name, static_cast<std::int32_t>(offsets.partitions.size())};
  const auto error = ranges.empty() ? offsets.error : read_sample(properties, ranges, sample, report);
  if (sample.records.empty())
    return report.add({"records", "partitioner", std::nullopt,
                       error ? std::string("no record could be read: ") + rd_kafka_err2str(error)
                             : "no record was found to compare with"});
  report.add(judge_placement(sample, topic.partitioner));
  for (const std::optional<Finding>& finding : {judge_keys(sample), judge_headers(sample)})
    if (finding) report.add(*finding);
}

}  // namespace outbox::check
