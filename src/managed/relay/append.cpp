#include "managed/relay/append.hpp"

#include <algorithm>

#include "base/process/transaction.hpp"
#include "managed/relay/checks.hpp"
#include "managed/relay/known.hpp"
#include "write/enqueue/batch.hpp"
#include "write/topic/rule.hpp"

namespace outbox::relay {

namespace {

// Server code.
void add_to_log(enqueue::Batch& log, const Checked& checked, const enqueue::Kept& kept, Appended* appended) {
  const enqueue::Stamp place = log.add(checked.message, &kept);
  appended->id = place.id;
  appended->xid = U64FromFullTransactionId(GetTopFullTransactionId());
  appended->segment = place.segment;
  appended->lane = place.lane;
}

// Message ids begin with their millisecond. So in their order they are appended to the index, without a search for each.
void note_released(const std::vector<Appended>& appended) {
  std::vector<const Appended*> sorted;
  for (const Appended& row : appended)
    if (row.id != 0) sorted.push_back(&row);
  std::ranges::sort(sorted, {}, &Appended::message_id);
  pg::call([&sorted] {
    Relation table = enqueue::open_released();
    pg::Rows rows(table);
    for (const Appended* row : sorted)
      enqueue::add_row(rows, std::array<enqueue::Field, 5>{{{PointerGetDatum(row->message_id.data()), false},
                                                            {Int64GetDatum(row->id), false},
                                                            {Int32GetDatum(row->segment), false},
                                                            {Int32GetDatum(row->lane), false},
                                                            {UInt64GetDatum(row->xid), false}}});
    rows.finish();
    table_close(table, NoLock);
  });
}

// Server code.
enqueue::Failed failure_of_excessive(const SourceRow& row) {
  return {
      psprintf(
          "The row of the source has %lld bytes, which is too large to be fetched. The dead letter is without its %s.",
          static_cast<long long>(row.excessive_size),
          row.topic.empty() ? "topic, key, payload and headers" : "headers"),
      enqueue::message_too_large};
}

// A row that the relay takes.
struct Fresh {
  const SourceRow* row;
  const Checked* checked;
  bool blocks;  // it becomes a dead letter that blocks its key
};

bool blocks_key(const SourceRow& row, const Checked& checked) {
  if (!checked.failed.reason || !row.key || !has_legal_topic(row)) return false;
  if (row.dead_reason) return row.dead_reason->starts_with(blocking_note);
  const bool is_passable = pg::call([&] {
    topic::load_rules();
    return enqueue::has_header(checked.message.headers, enqueue::origin_header);
  });
  return topic::rule_of(row.topic).blocks_key(is_passable);
}

// Leaves out the rows that are behind a dead letter, which may be an earlier one of them.
std::vector<Fresh> check_fresh(std::span<const SourceRow* const> rows, const char* source, BlockedKeys& blocked) {
  Checked* checked = pg::call([&] { return check_rows(rows, source); });
  std::vector<Fresh> fresh;
  fresh.reserve(rows.size());
  for (std::size_t i = 0; i < rows.size(); i++) {
    const SourceRow& row = *rows[i];
    if (!blocked.empty() && blocked.leaves({row.id, hash_of_key(row), row.enqueued_at})) continue;
    if (row.excessive_size != 0) checked[i].failed = pg::call([&] { return failure_of_excessive(row); });
    fresh.push_back({&row, &checked[i], blocks_key(row, checked[i])});
    if (fresh.back().blocks) blocked.add(hash_of_key(row), {row.id, row.message_id});
  }
  return fresh;
}

// Server code. A row that becomes a dead letter keeps the id 0 in `appended`.
void write_rows(std::span<const Fresh> rows, Appended* appended) {
  static pg::Statement block{"UPDATE outbox._dead_letter SET blocks = true WHERE message_id = $1 AND replayed = ''"};
  enqueue::Batch log;
  for (std::size_t i = 0; i < rows.size(); i++) {
    const auto& [row, checked, blocks] = rows[i];
    const enqueue::Kept kept{reinterpret_cast<const pg_uuid_t*>(row->message_id.data()), checked->enqueued_at};
    if (checked->failed.reason)
      enqueue::store_dead_letter(checked->message, &kept, checked->failed);
    else
      add_to_log(log, *checked, kept, &appended[i]);
    if (blocks) block(uuid_value(row->message_id));
  }
  log.finish();
}

struct Sorted {
  std::vector<const SourceRow*> fresh;
  std::vector<const SourceRow*> known;
  std::vector<retry::Lapsed> parked;  // under an earlier lease; they are among the fresh ones
  const SourceRow* awaited = nullptr;
};

Sorted sort_out(std::vector<SourceRow>& rows, const Appending& how, BlockedKeys& blocked) {
  const std::vector<Known> states = substitute_taken_ids(rows, how.source);
  Sorted sorted;
  for (std::size_t i = 0; i < rows.size(); i++) {
    const Known& known = states[i];
    const bool is_uncovered = known.id < how.first_id && !known.resent && !known.is_repeat;
    if (is_uncovered && known.state == Known::State::pending) return {{}, {}, {}, &rows[i]};
    if (known.state == Known::State::blocking && rows[i].key)
      blocked.add(hash_of_key(rows[i]), {rows[i].id, rows[i].message_id});
    const bool has_lapsed = is_uncovered && known.state == Known::State::parked;
    if ((has_lapsed || known.state == Known::State::new_or_lapsed) && how.leaves(rows[i], !has_lapsed)) continue;
    if (has_lapsed) sorted.parked.push_back({known.id, rows[i].message_id});
    if (has_lapsed || (known.state == Known::State::new_or_lapsed && !known.is_repeat))
      sorted.fresh.push_back(&rows[i]);
    else if (!how.is_outstanding(rows[i]))
      sorted.known.push_back(&rows[i]);
  }
  return sorted;
}

}  // namespace

Appending::Result append_chunk(std::vector<SourceRow>& rows, const Appending& how, Outstanding& outstanding) {
  if (rows.empty()) return {};
  const process::Transaction transaction(true);
  const Sorted sorted = sort_out(rows, how, outstanding.blocked());
  std::vector<Appended> appended;
  if (!sorted.fresh.empty()) {
    const std::vector<Fresh> fresh = check_fresh(sorted.fresh, how.source.c_str(), outstanding.blocked());
    for (const Fresh& one : fresh) appended.push_back({outstanding_of(*one.row), 0, 0, 0, 0});
    pg::call([&] {
      if (!sorted.parked.empty()) let_lapse(sorted.parked);
      write_rows(fresh, appended.data());
    });
    note_released(appended);
  }
  transaction.commit();
  for (const SourceRow* row : sorted.known) outstanding.add_slow(outstanding_of(*row));
  for (const Appended& row : appended)
    if (row.id == 0)
      outstanding.add_slow(row);
    else
      outstanding.add(row);
  return {appended.size(), sorted.awaited};
}

bool is_pending(const MessageId& id) {
  const process::Transaction transaction(true);
  const bool pending = look_up_states({&id, 1})[0].state == Known::State::pending;
  transaction.commit();
  return pending;
}

std::int64_t next_log_id() {
  const process::Transaction transaction(true);
  const std::int64_t id = pg::call([] { return nextval_internal(pg::relation_oid("_message_id"), false); });
  transaction.commit();
  return id;
}

}  // namespace outbox::relay
