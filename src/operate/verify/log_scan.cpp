// Looking up each message's receipt would cost a query for each row of the progress log. So the period is read from both logs,
// which meet in a sort by the message's number.
#include "operate/verify/log_scan.hpp"

#include <optional>
#include <vector>

#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "send/claim/fetch.hpp"
#include "send/message/page_map.hpp"
#include "send/message/receipts.hpp"

namespace outbox::verify {

namespace {

struct Numbered {
  std::int64_t id;
  Item item;  // Kind::published: a receipt. Kind::unpublished: a message
  bool operator<(const Numbered& other) const {
    return std::tie(id, item.kind, item.rank) < std::tie(other.id, other.item.kind, other.item.rank);
  }
};

// Server code. The lock keeps the table until the transaction ends. False: it was dropped just now.
bool lock_leaf(const char* base, int32 segment) {
  const Oid oid = pg::leaf_oid(base, segment);
  Relation table = OidIsValid(oid) ? pg::try_open(oid, AccessShareLock) : nullptr;
  if (table) relation_close(table, NoLock);
  return table != nullptr;
}

// A segment whose last writer had ended before the period has no message of it.
std::vector<std::int32_t> lock_segments(const Scope& scope, Snapshot snapshot) {
  const pg::Result rows = pg::call([&] {
    return pg::sql(snapshot,
                   "SELECT s.segment FROM outbox._log s WHERE s.segment >= (SELECT min(o.segment) FROM outbox._log o "
                   "WHERE o.quiet_at IS NULL OR o.quiet_at + interval '1 minute' >= $1) ORDER BY 1",
                   pg::Value(TIMESTAMPTZOID, TimestampTzGetDatum(scope.since)));
  });
  std::vector<std::int32_t> segments;
  for (const pg::Row& row : rows) {
    const int32 segment = row.int4(1);
    if (pg::call([=] { return lock_leaf("_message", segment) && lock_leaf("_progress", segment); }))
      segments.push_back(segment);
  }
  return segments;
}

void for_each_part(pg::Cursor cursor, long rows_at_once, const std::function<void(const pg::Result&)>& take) {
  for (;;) {
    const pg::Result rows = pg::call([&] { return cursor.fetch(rows_at_once); });
    if (rows.count == 0) break;
    take(rows);
  }
  pg::call([&] { cursor.close(); });
}

class Scan {
 public:
  Scan(const Scope& scope, Snapshot snapshot, const Progress& progress)
      : scope_(scope), snapshot_(snapshot), progress_(progress) {}

  // A key is in one lane at a time, and a lane writes its receipts in the order in which its messages were to be published.
  void add_receipts(std::int32_t segment) {
    constexpr long rows_at_once = 64;
    if (messages_ == 0) return;
    const pg::Cursor cursor = pg::call([&] {
      // Without statistics the planner would not take the BRIN index.
      return pg::with_settings({{"enable_seqscan", "off"}}, [&] {
        return pg::Cursor(
            snapshot_,
            psprintf("SELECT receipts FROM (SELECT * FROM outbox._progress_%d WHERE last_id >= $2 AND first_id <= $3 "
                     "OFFSET 0) p WHERE receipts IS NOT NULL AND appended_at < $1 ORDER BY lane, seq",
                     segment),
            {pg::Value(TIMESTAMPTZOID, TimestampTzGetDatum(scope_.receipts_before)), ids_.min, ids_.max});
      });
    });
    for_each_part(cursor, rows_at_once, [this](const pg::Result& rows) {
      for (const pg::Row& row : rows) {
        message::Decoder decoder(pg::call([&row] { return row.bytes(1); }));
        while (const auto receipt = decoder.next())
          if (receipt->topic == scope_.topic)
            sorter_.add(
                {receipt->id, {{}, 0, ++receipts_, receipt->offset, receipt->partition, Item::Kind::published}});
      }
      progress_(messages_);
    });
  }

  void add_messages(std::int32_t segment) {
    constexpr long rows_at_once = 1000;  // large values stay in TOAST until their row's turn
    constexpr int digest_column = 11;
    const pg::Cursor cursor = pg::call([&] {
      return pg::Cursor(
          snapshot_,
          psprintf("SELECT m.id, m.xid, m.enqueued_at, m.message_id, m.segment, m.lane, m.topic, m.key, m.payload, "
                   "m.headers - '%s', (m.headers ->> '%s')::bigint "
                   "FROM outbox._message_%d m WHERE m.topic = $1 AND m.enqueued_at >= $2 AND m.enqueued_at < $3",
                   message::removed_header, message::removed_header, segment),
          {scope_.topic.c_str(), pg::Value(TIMESTAMPTZOID, TimestampTzGetDatum(scope_.since)),
           pg::Value(TIMESTAMPTZOID, TimestampTzGetDatum(scope_.until))});
    });
    std::vector<Numbered> part;
    const pg::Row* row = nullptr;
    const std::function<void()> add_one = [&] {
      const auto removed =
          row->is_null(digest_column) ? std::nullopt : std::optional<std::uint64_t>(row->int8(digest_column));
      row++;
      claim::place_headers(batch_);
      const publish::Record& record = batch_.records.front();
      const claim::Origin& origin = batch_.origins.front();
      Item item{message::fingerprint_of(record, origin.message_id, removed),
                record.key ? message::hash_of_key(*record.key, 0) : 0};
      item.kind = Item::Kind::unpublished;
      item.is_tombstone = !record.payload && !removed;
      part.push_back({origin.id, item});
      ids_.add({origin.id, origin.id});
      batch_.clear();
    };
    for_each_part(cursor, rows_at_once, [&](const pg::Result& rows) {
      row = rows.begin();
      pg::call([&] { claim::add_rows(rows, batch_, &add_one); });
      for (const Numbered& message : part) sorter_.add(message);
      progress_(messages_ += std::ssize(part));
      part.clear();
    });
  }

  // outbox.adopt() copies a message with its number, and dropping a segment may copy a row of the progress log.
  void join(const std::function<void(const Item&)>& take) {
    std::optional<Numbered> receipt;
    std::optional<std::int64_t> taken;
    sorter_.drain([&](const Numbered& entry) {
      const bool has_receipt = receipt && receipt->id == entry.id;
      if (entry.item.kind == Item::Kind::published) {
        if (!has_receipt) receipt = entry;
        return;
      }
      if (std::exchange(taken, entry.id) == entry.id) return;
      if (!has_receipt) return take(entry.item);
      Item message = receipt->item;
      message.print = entry.item.print;
      message.key = readback::key_in_partition(entry.item.key, message.partition);
      message.is_tombstone = entry.item.is_tombstone;
      take(message);
    });
  }

 private:
  const Scope& scope_;
  Snapshot snapshot_;
  const Progress& progress_;
  readback::Sorter<Numbered> sorter_;
  claim::Batch batch_;
  message::IdSpan ids_;  // of the messages
  std::uint64_t receipts_ = 0;
  std::int64_t messages_ = 0;
};

}  // namespace

void scan_log(const Scope& scope, const std::function<void(const Item&)>& take, const Progress& progress) {
  Snapshot snapshot = pg::call([] { return RegisterSnapshot(GetLatestSnapshot()); });
  Scan scan(scope, snapshot, progress);
  const std::vector<std::int32_t> segments = lock_segments(scope, snapshot);
  for (const std::int32_t segment : segments) scan.add_messages(segment);
  for (const std::int32_t segment : segments) scan.add_receipts(segment);
  pg::call([snapshot] { UnregisterSnapshot(snapshot); });
  scan.join(take);
}

}  // namespace outbox::verify
