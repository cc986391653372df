#include "receive/call/ids.hpp"

#include <algorithm>

#include "base/pg/error.hpp"
#include "receive/fetch/arguments.hpp"

namespace outbox::consume {

namespace {

// Server code.
pg::Value id_value(const kafka::Record* record) { return bytea_of(id_of(*record)); }

}  // namespace

void Ids::look_up(const std::deque<kafka::Record>& records, std::size_t most) {
  static pg::Statement select{"SELECT * FROM outbox._find_consumed_ids($1, $2)"};
  enum Column : int { place = 1, partition, offset, content };
  std::vector<const kafka::Record*> with_id;
  for (std::size_t i = 0; i < most; i++)
    if (!records[i].is_filtered && !id_of(records[i]).empty()) with_id.push_back(&records[i]);
  if (with_id.empty()) return;
  for (const pg::Row& row : pg::call([&] { return select(subscription_.name.c_str(), pg::array(with_id, id_value)); }))
    stored_[id_of(*with_id.at(static_cast<std::size_t>(row.int8(place) - 1)))] = {
        row.int4(partition), row.int8(offset), row.is_null(content) ? std::nullopt : std::optional(row.int4(content))};
}

bool Ids::take(const kafka::Record& record) {
  const std::string_view id = id_of(record);
  if (id.empty()) return true;
  if (const auto stored = stored_.find(id); stored != stored_.end()) {
    // A record at the offset of its stored id is no repeat: an operator has gone back with outbox.seek().
    if (stored->second.partition == record.partition && stored->second.offset == record.offset) return true;
    leave_out(record, stored->second.content);
  } else if (const auto first = taken_.by_id.find(id); first != taken_.by_id.end()) {
    leave_out(record, content_of(*first->second));
  } else if (is_forgotten_replay(record)) {
    doubt(record, "OX009");
  } else {
    taken_.by_id.emplace(id, taken_.with_new_id.emplace_back(&record));
    return true;
  }
  return false;
}

void Ids::leave_out(const kafka::Record& record, std::optional<std::int32_t> content_of_first) {
  if (content_of_first && *content_of_first != content_of(record))
    doubt(record, "OX008");
  else
    taken_.repeats++;
}

void Ids::doubt(const kafka::Record& record, const char* sqlstate) {
  taken_.doubtful.push_back(&record);
  taken_.sqlstates.push_back(sqlstate);
  taken_.doubtful_bytes += record.bytes();
}

// A replay has the timestamp of its original, which was consumed after that time if at all.
bool Ids::is_forgotten_replay(const kafka::Record& record) {
  static pg::Statement select{"SELECT outbox._remembers_since($1)"};
  if (std::ranges::count(record.headers, kafka::replayed_header, &kafka::Record::Header::name) == 0) return false;
  if (!remembers_since_) remembers_since_ = pg::call([this] { return select(subscription_.name.c_str())[0].int8(1); });
  const pg::Value time = time_of(record.timestamp_ms);
  return !time.null && DatumGetTimestampTz(time.datum) < *remembers_since_;
}

void Ids::store() const {
  static pg::Statement remember{
      "INSERT INTO outbox._consumed_id (consumed_at, subscription, id, partition, \"offset\", content) "
      "SELECT now(), $1, unnest($2), unnest($3), unnest($4), unnest($5)"};
  static pg::Statement store_doubtful{"SELECT outbox._store_doubtful($1, $2, $3, $4, $5, $6, $7, $8, $9)"};
  const char* name = subscription_.name.c_str();
  const std::vector<const kafka::Record*>& records = taken_.with_new_id;
  if (!records.empty())
    pg::call([&] {
      remember(name, pg::array(records, id_value), pg::array(records, &kafka::Record::partition),
               pg::array(records, &kafka::Record::offset),
               pg::array(records, [](const kafka::Record* one) { return content_of(*one); }));
    });
  for (std::size_t i = 0; i < taken_.doubtful.size(); i++) {
    const kafka::Record& record = *taken_.doubtful[i];
    const std::int64_t fingerprint = record.fingerprint();
    pg::call([&] {
      const auto [topic, partition, offset, key, payload, headers, time] = arguments_of(subscription_.topic, record);
      store_doubtful(name, partition, offset, key, payload, headers, time, fingerprint, taken_.sqlstates[i]);
    });
  }
}

}  // namespace outbox::consume
