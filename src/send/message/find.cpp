// Where and when a message was published, as its receipt in the progress log says. Mostly C++ code.
//
// The receipt is looked for where its lane has written it. That of a message that was parked is somewhere else: with whatever
// was published at the time, in any lane and any later segment.
#include <algorithm>

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/owned.hpp"
#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"
#include "send/message/receipts.hpp"
#include "send/message/state.hpp"

namespace outbox::message {

namespace {

// What one call site of a query keeps from row to row.
struct CallSite {
  explicit CallSite(Snapshot snapshot) : progress(snapshot) {}
  Progress progress;

  struct Decoded {
    std::int64_t first_id;
    std::int64_t last_id;
    TimestampTz appended_at;
    std::vector<Receipt> receipts;  // ascending by id; the topic is not kept
  };
  // Neighbouring messages share a progress row; late commits make a few rows overlap.
  std::vector<Decoded> decoded;
  std::size_t next_victim = 0;
};
constexpr std::size_t decoded_rows_kept = 8;

struct Found {
  Receipt receipt;
  TimestampTz appended_at;
};

CallSite& call_site(FunctionCallInfo fcinfo) {
  if (!fcinfo->flinfo->fn_extra)
    fcinfo->flinfo->fn_extra = pg::owned_by(fcinfo->flinfo->fn_mcxt, std::make_unique<CallSite>(GetActiveSnapshot()));
  return *static_cast<CallSite*>(fcinfo->flinfo->fn_extra);
}

std::optional<Found> find_in(const CallSite::Decoded& row, std::int64_t id) {
  auto it = std::lower_bound(row.receipts.begin(), row.receipts.end(), id,
                             [](const Receipt& receipt, std::int64_t wanted) { return receipt.id < wanted; });
  if (it == row.receipts.end() || it->id != id) return std::nullopt;
  return Found{*it, row.appended_at};
}

// In whatever lane: an id is drawn once.
std::optional<Found> find_decoded(const CallSite& site, std::int64_t id) {
  for (const CallSite::Decoded& row : site.decoded)
    if (row.first_id <= id && id <= row.last_id)
      if (std::optional<Found> found = find_in(row, id)) return found;
  return std::nullopt;
}

constexpr std::int32_t any_lane = -1;

// Server code. Reads as the extension's owner, since operators have no right on the progress log; so neither operators of
// the caller's search_path may be used, nor, without statistics, the planner's choice between the indexes and a full scan.
pg::Cursor open_rows(std::int32_t segment, std::int32_t lane, std::int64_t id) {
  return pg::as_role(pg::extension_owner(), pg::Restricted::no, [&] {
    const char* sql = psprintf(
        "SELECT p.first_id, p.last_id, p.appended_at, p.receipts FROM outbox._progress_%d p "
        "WHERE p.first_id <= $2 AND p.last_id >= $2 AND p.receipts IS NOT NULL%s",
        segment, lane == any_lane ? "" : " AND p.lane = $1");
    return pg::with_settings({{"search_path", "pg_catalog, pg_temp"}, {"enable_seqscan", "off"}}, [&] {
      return pg::Cursor(GetActiveSnapshot(), sql, {lane, id});
    });
  });
}

CallSite::Decoded decode(const pg::Row& row) {
  CallSite::Decoded result{row.int8(1), row.int8(2), row.int8(3), {}};
  Decoder decoder(pg::call([&row] { return row.bytes(4); }));
  while (std::optional<Receipt> receipt = decoder.next()) {
    receipt->topic = {};
    result.receipts.push_back(*receipt);
  }
  if (!std::ranges::is_sorted(result.receipts, {}, &Receipt::id)) std::ranges::sort(result.receipts, {}, &Receipt::id);
  return result;
}

void keep(CallSite& site, CallSite::Decoded row) {
  if (site.decoded.size() < decoded_rows_kept)
    site.decoded.push_back(std::move(row));
  else
    site.decoded[site.next_victim++ % decoded_rows_kept] = std::move(row);
}

// Only the row that has it is kept: of those of all lanes most have not.
std::optional<Found> find_in_log(CallSite& site, std::int32_t segment, std::int32_t lane, std::int64_t id) {
  if (!pg::call([segment] { return OidIsValid(pg::leaf_oid("_progress", segment)); })) return std::nullopt;
  constexpr long rows_at_once = 16;
  pg::Cursor cursor = pg::call([=] { return open_rows(segment, lane, id); });
  std::optional<Found> found;
  while (!found) {
    const pg::Result rows = pg::call([&] { return cursor.fetch(rows_at_once); });
    if (rows.count == 0) break;
    for (const pg::Row& row : rows) {
      CallSite::Decoded decoded = decode(row);
      if (!(found = find_in(decoded, id)).has_value()) continue;
      keep(site, std::move(decoded));
      break;
    }
  }
  pg::call([&] { cursor.close(); });
  return found;
}

std::optional<Found> find_receipt(FunctionCallInfo fcinfo) {
  CallSite& site = call_site(fcinfo);
  const std::int32_t segment = PG_GETARG_INT32(0);
  const std::int32_t lane = PG_GETARG_INT32(1);
  const std::int64_t id = PG_GETARG_INT64(3);
  if (lane < 0) return std::nullopt;
  const Cursor* cursor = site.progress.cursor(segment, lane);
  if (!cursor || !cursor->covers(DatumGetUInt64(PG_GETARG_DATUM(2)), id)) return std::nullopt;
  if (std::optional<Found> found = find_decoded(site, id)) return found;

  // A query asks for the partition and then for the offset, and a receipt never changes.
  static std::pair<std::uint64_t, std::int64_t> last_message;
  static std::optional<Found> found;
  const std::pair message{DatumGetUInt64(PG_GETARG_DATUM(2)), id};
  if (found && last_message == message) return found;
  found.reset();
  last_message = message;
  for (std::int32_t log : site.progress.progress_segments(segment))
    if ((found = find_in_log(site, log, lane, id)).has_value()) break;
  if (!found)
    for (std::int32_t log : site.progress.later_segments(segment))
      if ((found = find_in_log(site, log, any_lane, id)).has_value()) break;
  return found;
}

Datum kafka_partition(PG_FUNCTION_ARGS) {
  const std::optional<Found> found = find_receipt(fcinfo);
  if (!found || found->receipt.partition < 0) PG_RETURN_NULL();
  PG_RETURN_INT32(found->receipt.partition);
}

Datum kafka_offset(PG_FUNCTION_ARGS) {
  const std::optional<Found> found = find_receipt(fcinfo);
  if (!found || found->receipt.offset < 0) PG_RETURN_NULL();
  PG_RETURN_INT64(found->receipt.offset);
}

Datum published_at(PG_FUNCTION_ARGS) {
  const std::optional<Found> found = find_receipt(fcinfo);
  if (!found) PG_RETURN_NULL();
  PG_RETURN_TIMESTAMPTZ(found->appended_at);
}

}  // namespace
}  // namespace outbox::message

OUTBOX_FUNCTION(outbox_kafka_partition, outbox::message::kafka_partition);
OUTBOX_FUNCTION(outbox_kafka_offset, outbox::message::kafka_offset);
OUTBOX_FUNCTION(outbox_published_at, outbox::message::published_at);
