// outbox.verify(): the log first, then the topic, then the comparison. C++ code.
//
// Under traffic the order matters. Kafka tells its end offsets first, and only receipts from before that moment count: each of them
// lies before the end, or its record is lost. The snapshot is taken afterwards, so it shows the message of every record that is read.
#include <algorithm>

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "operate/readback/notices.hpp"
#include "operate/readback/reader.hpp"
#include "operate/verify/log_scan.hpp"
#include "send/claim/fetch.hpp"

namespace outbox::verify {

namespace {

std::int64_t kafka_time(TimestampTz time) { return time / 1000 + claim::postgres_epoch_ms; }

// The first offset at which a record of the message is looked for. If the message was sent twice, its receipt is that of the second
// record. The first one is found by its time, unless that is before the period, as a time that the producer has given may be.
std::int64_t first_offset_for(const Item& message, std::int64_t since_ms) {
  constexpr std::int64_t most_in_flight = 300'000;  // see send/deliver/in_flight.cpp
  return message.offset - (message.print.timestamp_ms < since_ms ? most_in_flight : 0);
}

// Returns the ranges of the topic that have the period and all receipts. A repeat can stand anywhere behind them.
std::vector<kafka::Range> compare_log(const Scope& scope, std::int64_t since_ms,
                                      const std::vector<kafka::PartitionOffsets>& offsets, Comparison& comparison,
                                      readback::Notices& notices) {
  std::vector<kafka::Range> ranges;
  ranges.reserve(offsets.size());
  for (const kafka::PartitionOffsets& partition : offsets)
    ranges.push_back({partition.partition, partition.at_time, partition.end});
  std::int64_t messages = 0;
  const auto take = [&](const Item& message) {
    comparison.add(message);
    ++messages;
    const auto partition = static_cast<std::size_t>(message.partition);
    if (message.kind == Item::Kind::published && partition < ranges.size())
      ranges[partition].begin =
          std::min(ranges[partition].begin, std::max(first_offset_for(message, since_ms), offsets[partition].first));
  };
  scan_log(scope, take, [&](std::int64_t count) { notices.tell("messages of the log", count); });
  notices.tell("messages of the log", messages, -1, true);
  return ranges;
}

void compare_topic(readback::Reader& reader, const std::vector<kafka::Range>& ranges, Comparison& comparison,
                   readback::Notices& notices) {
  std::int64_t most = 0;
  for (const kafka::Range& range : ranges) most += range.end - range.begin;
  std::int64_t records = 0;
  reader.read(ranges);
  while (const auto items = reader.next()) {
    for (const Item& record : *items) comparison.add(record);
    notices.tell("records of the topic", records += std::ssize(*items), most);
  }
  notices.tell("records of the topic", records, -1, true);
}

// Server code.
Datum array_of(const Faults& faults) {
  Datum ids[Faults::most_ids];
  int count = 0;
  for (const message::Uuid& id : faults.ids) ids[count++] = PointerGetDatum(id.data());
  return pg::make_array(UUIDOID, ids, count).datum;
}

// Server code.
Datum row_of(FunctionCallInfo fcinfo, const Verdict& verdict) {
  Datum values[] = {Int64GetDatum(verdict.published),
                    Int64GetDatum(verdict.found),
                    Int64GetDatum(verdict.missing.count),
                    Int64GetDatum(verdict.repeated.count),
                    Int64GetDatum(verdict.out_of_order.count),
                    Int64GetDatum(verdict.changed.count),
                    Int64GetDatum(verdict.expired),
                    Int64GetDatum(verdict.foreign_records),
                    array_of(verdict.missing),
                    array_of(verdict.repeated),
                    array_of(verdict.out_of_order),
                    array_of(verdict.changed)};
  bool nulls[std::size(values)] = {};
  return HeapTupleGetDatum(heap_form_tuple(pg::result_columns(fcinfo), values, nulls));
}

// Arguments: topic, since, until, and when the log begins. The times are whole milliseconds.
Datum verify(PG_FUNCTION_ARGS) {
  const std::string topic = pg::call([fcinfo] { return text_to_cstring(PG_GETARG_TEXT_PP(0)); });
  const Scope scope{topic, PG_GETARG_TIMESTAMPTZ(1), PG_GETARG_TIMESTAMPTZ(2), GetCurrentTimestamp()};
  const std::int64_t since_ms = kafka_time(std::max(scope.since, PG_GETARG_TIMESTAMPTZ(3)));
  readback::Reader reader(topic, since_ms, kafka_time(scope.until), readback::properties_for(topic));
  const std::vector<kafka::PartitionOffsets> offsets = reader.offsets();
  Comparison comparison(reader.is_compacted().value_or(false));
  readback::Notices notices;
  compare_topic(reader, compare_log(scope, since_ms, offsets, comparison, notices), comparison, notices);
  std::vector<std::int64_t> first_offsets;
  for (const kafka::PartitionOffsets& partition : reader.offsets()) first_offsets.push_back(partition.first);
  reader.close();
  const Verdict verdict = comparison.finish(std::move(first_offsets));
  const bool may_be_compacted = verdict.missing.count > 0 && !reader.is_compacted();
  return pg::call([&] {
    if (may_be_compacted)
      ereport(NOTICE, (errmsg("Kafka does not report whether the topic is compacted, so messages that compaction has "
                              "removed count as missing"),
                       errhint("Grant the Kafka user DescribeConfigs on the topic.")));
    return row_of(fcinfo, verdict);
  });
}

}  // namespace
}  // namespace outbox::verify

OUTBOX_FUNCTION(outbox_verify, outbox::verify::verify);
