// The rows of a key that were fetched before Kafka refused an earlier one are parked behind its dead letter. A few such keys
// would fill the relay. So it lets these copies lapse, and fetches the rows again with the others that wait at the source
// (blocked_keys.hpp).
//
// Only the last rows of a key can go back, and only while none of them is on its way through the log. Any later one that
// stayed here would overtake them when the block ends.
#include <algorithm>

#include "base/pg/sql_version.hpp"
#include "base/process/transaction.hpp"
#include "managed/relay/known.hpp"
#include "managed/relay/outstanding.hpp"

namespace outbox::relay {

namespace {

// Server code.
void write_counts(const char* source, const std::vector<BlockedKeys::Count>& counts) {
  using Count = BlockedKeys::Count;
  const auto message_id = [](const Count& count) { return uuid_value(count.letter.message_id); };
  if (counts.empty())
    pg::sql("SELECT outbox._note_left_behind($1, '{}', '{}')", source);
  else
    pg::sql("SELECT outbox._note_left_behind($1, $2, $3)", source, pg::array(counts, message_id),
            pg::array(counts, &Count::rows));
}

// For each row the id of its parked copy, or 0 if it has none that may lapse.
std::vector<std::int64_t> lock_returnable(const std::vector<OutstandingRow*>& rows) {
  static pg::Statement select{"SELECT place, id FROM outbox._lock_returnable($1)"};
  const auto message_id = [](const OutstandingRow* row) { return uuid_value(row->message_id); };
  std::vector<std::int64_t> ids(rows.size());
  const pg::Result found =
      pg::call([&] { return pg::is_sql_current() ? select(pg::array(rows, message_id)) : pg::Result{}; });
  for (const pg::Row& row : found) ids[row.int8(1) - 1] = row.int8(2);
  return ids;
}

}  // namespace

void Outstanding::store_blocked(const std::string& source) {
  const auto began = Clock::now();
  if (!blocked_.is_unstored() && (!blocked_.has_new_counts() || began < store_blocked_at_)) return;
  const std::vector<BlockedKeys::Count> counts = blocked_.counts();
  const process::Transaction transaction(true);
  pg::call([&] { write_counts(source.c_str(), counts); });
  transaction.commit();
  blocked_.note_stored();
  store_blocked_at_ = began + std::max<Clock::duration>(std::chrono::seconds(1), 20 * (Clock::now() - began));
}

// The last one first. A round has moved the rows before round_.read.
std::vector<OutstandingRow*> Outstanding::last_behind_letters() {
  constexpr std::size_t most = 10'000;
  std::unordered_set<std::uint64_t> closed;
  for (const Appended& row : appended_) closed.insert(row.key);
  std::vector<OutstandingRow*> rows;
  for (std::size_t i = slow_.size(); i > round_.read && rows.size() < most; i--) {
    OutstandingRow& row = slow_[i - 1];
    if (row.is_done || !blocked_.is_behind_letter(row.as_blocked()) || closed.contains(row.key)) continue;
    if (row.is_noted_dead || row.stays_parked)
      closed.insert(row.key);
    else
      rows.push_back(&row);
  }
  return rows;
}

bool Outstanding::should_give_back(const Limits& limits) const { return may_give_back_ && room_.is_wanted(limits); }

void Outstanding::give_back(const std::string& source) {
  const std::vector<OutstandingRow*> rows = last_behind_letters();
  may_give_back_ = !rows.empty();
  if (rows.empty()) return;
  const process::Transaction transaction(true);
  const std::vector<std::int64_t> ids = lock_returnable(rows);
  std::unordered_set<std::uint64_t> closed;
  std::vector<retry::Lapsed> lapsed;
  for (std::size_t i = 0; i < rows.size(); i++) {
    OutstandingRow& row = *rows[i];
    if (ids[i] == 0) closed.insert(row.key);
    row.stays_parked = closed.contains(row.key);
    if (row.stays_parked) continue;
    lapsed.push_back({ids[i], row.message_id});
    blocked_.leaves(row.as_blocked());
    release_key(row);
    room_.remove(row.topic, {1, row.bytes});
    row.is_given_back = true;
  }
  if (lapsed.empty()) return transaction.commit();
  // In one transaction, so that a withdrawal finds each message either here or in these counts.
  const std::vector<BlockedKeys::Count> counts = blocked_.counts();
  pg::call([&] {
    let_lapse(lapsed);
    write_counts(source.c_str(), counts);
  });
  transaction.commit();
  blocked_.note_stored();
  const auto unread = slow_.begin() + static_cast<std::ptrdiff_t>(round_.read);
  slow_.erase(std::remove_if(unread, slow_.end(), std::mem_fn(&OutstandingRow::is_given_back)), slow_.end());
}

}  // namespace outbox::relay
