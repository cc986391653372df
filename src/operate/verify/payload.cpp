// outbox.get_payload() for a payload that the log has removed: reads the record of the receipt, and checks it. C++ code.
#include "base/pg/error.hpp"
#include "operate/readback/reader.hpp"

namespace outbox::verify {

namespace {

struct NoPayload {
  int sqlstate;
  const char* what;
  const char* detail;
  const char* hint;
};
constexpr const char* keep_longer =
    "To have payloads for longer, let Kafka keep the records, or set keep_payload => true.";
constexpr const char* other_log =
    "The topic was recreated, was truncated, or is in another cluster now; outbox.verify() shows what else it "
    "lacks.";
constexpr NoPayload by_retention{ERRCODE_NO_DATA_FOUND, "was removed by Kafka's retention",
                                 "The partition begins after", keep_longer};
constexpr NoPayload by_compaction{ERRCODE_NO_DATA_FOUND, "was removed by Kafka's compaction",
                                  "A later record of its key has replaced the one at", keep_longer};
constexpr NoPayload no_record{ERRCODE_DATA_EXCEPTION, "is not where its receipt says", "There is no record at",
                              other_log};
constexpr NoPayload other_record{ERRCODE_DATA_EXCEPTION, "is not where its receipt says", "Another record is at",
                                 other_log};
constexpr NoPayload other_payload{ERRCODE_DATA_EXCEPTION, "was changed in Kafka",
                                  "A record with its id and another payload is at", other_log};

// A client that may not ask whether the topic is compacted takes a gap for compaction, which is its usual cause.
const NoPayload& why_absent(readback::Reader& reader, std::size_t partition, std::int64_t offset) {
  const std::vector<kafka::PartitionOffsets> offsets = reader.offsets();
  if (partition >= offsets.size() || offset >= offsets[partition].end) return no_record;
  if (offset < offsets[partition].first) return by_retention;
  return reader.is_compacted().value_or(true) ? by_compaction : no_record;
}

const NoPayload* check_record(const kafka::Record& record, const pg_uuid_t* id, std::uint64_t digest) {
  const auto print = message::fingerprint_of(record);
  if (!print || std::memcmp(print->id.data(), id->data, UUID_LEN) != 0) return &other_record;
  return record.payload && message::digest_of(*record.payload) == digest ? nullptr : &other_payload;
}

// Arguments: message id, digest, topic, partition and offset.
Datum fetch_payload(PG_FUNCTION_ARGS) {
  const char* topic = pg::call([fcinfo] { return text_to_cstring(PG_GETARG_TEXT_PP(2)); });
  const int32 partition = PG_GETARG_INT32(3);
  const std::int64_t offset = PG_GETARG_INT64(4);
  readback::Reader reader(topic, kafka::Isolation::read_uncommitted, readback::properties_for(topic));
  kafka::Range range{partition, offset, offset};
  for (const kafka::PartitionOffsets& one : reader.offsets())
    if (one.partition == partition && one.first <= offset && offset < one.end) range.end++;
  reader.read({range});
  text* payload = nullptr;
  const NoPayload* failure = nullptr;
  while (const auto records = reader.next_whole())
    for (const kafka::Record& record : *records) {
      failure = check_record(record, PG_GETARG_UUID_P(0), static_cast<std::uint64_t>(PG_GETARG_INT64(1)));
      const std::string_view bytes = record.payload.value_or("");
      if (!failure)
        payload = pg::call([bytes] { return cstring_to_text_with_len(bytes.data(), static_cast<int>(bytes.size())); });
    }
  if (!payload && !failure) failure = &why_absent(reader, static_cast<std::size_t>(partition), offset);
  reader.close();
  if (failure)
    pg::call([&] {
      const char* id = DatumGetCString(DirectFunctionCall1(uuid_out, PG_GETARG_DATUM(0)));
      ereport(ERROR, (errcode(failure->sqlstate), errmsg("the payload of message %s %s", id, failure->what),
                      errdetail("%s offset " INT64_FORMAT " (topic \"%s\", partition %d).", failure->detail, offset,
                                topic, partition),
                      errhint("%s", failure->hint)));
    });
  PG_RETURN_BYTEA_P(payload);
}

}  // namespace
}  // namespace outbox::verify

OUTBOX_FUNCTION(outbox_fetch_payload, outbox::verify::fetch_payload);
