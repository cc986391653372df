// C++ code, behind the border of find_differences().
#include "table/compare/differences.hpp"

#include "base/citus/citus.hpp"
#include "base/process/errand.hpp"
#include "base/process/transaction.hpp"
#include "operate/readback/notices.hpp"
#include "operate/readback/sorter.hpp"
#include "table/capture/state.hpp"
#include "table/compare/original.hpp"
#include "table/compare/states.hpp"
#include "table/compare/unasked.hpp"

namespace outbox::compare {

namespace {

// What is known of one key. Its records come by partition, in the order of their offsets.
class OneKey {
 public:
  void add(const KeyState& state) {
    if (state.of == KeyState::Of::row) {
      row_ = state;
    } else if (state.of == KeyState::Of::later_message) {
      is_left_out_ = true;
    } else {
      if (latest_ && latest_->place != state.place) end_partition();
      latest_ = state;
    }
  }

  // The state has the key.
  std::optional<std::pair<Difference::Kind, KeyState>> difference() {
    end_partition();
    const bool is_live = last_ && last_->of == KeyState::Of::record;
    if (is_left_out_ || (!row_ && !is_live)) return std::nullopt;
    if (!row_) return std::pair(Difference::Kind::extra, *last_);
    if (!is_live) return std::pair(Difference::Kind::missing, *row_);
    return row_->digest == last_->digest ? std::nullopt : std::optional(std::pair(Difference::Kind::stale, *row_));
  }

  // After difference(): its partitions end on different states.
  [[nodiscard]] bool is_split() const { return is_split_; }
  // After difference().
  [[nodiscard]] const std::optional<KeyState>& last_record() const { return last_; }

 private:
  // A key is in several partitions after their number has grown. Then only the time tells which record is the last.
  void end_partition() {
    if (!latest_) return;
    if (last_ && (last_->of != latest_->of || last_->digest != latest_->digest)) is_split_ = true;
    if (!last_ || latest_->timestamp_ms >= last_->timestamp_ms) last_ = latest_;
  }

  std::optional<KeyState> row_;
  std::optional<KeyState> latest_;  // of the present partition
  std::optional<KeyState> last_;
  bool is_left_out_ = false;
  bool is_split_ = false;
};

class TableComparison {
 public:
  explicit TableComparison(Original& original)
      : original_(original), states_(original.describe()), topic_(states_.topic()) {}

  Compared run(TakeDifference take, void* state) {
    // A topic that cannot be read fails the call before the table is read.
    readback::Reader reader(topic_, kafka::Isolation::read_uncommitted, readback::properties_for(topic_));
    std::int64_t most = 0;
    for (const kafka::PartitionOffsets& partition : reader.offsets()) most += partition.end - partition.first;
    read_table();
    original_.await_published(topic_.c_str());
    read_topic(reader, most);
    original_.require_whole_log();
    leave_out_later_messages();
    compare(take, state);
    Compared compared{rows_};
    if (process::Errand::current && newest_own_) read_id(reader, *newest_own_, compared.newest_id);
    reader.close();
    states_.close();
    if (split_keys_ > 0) pg::call([this] { warn_of_split_keys(); });
    return compared;
  }

 private:
  void read_table() {
    Snapshot snapshot = pg::call([] { return RegisterSnapshot(GetLatestSnapshot()); });
    start_ = pg::call([snapshot] {
      return pg::as_owner([snapshot] { return pg::sql(snapshot, "SELECT * FROM outbox._hold_log()")[0]; });
    });
    original_.read_rows(snapshot, states_, [this](std::span<const KeyState> some) {
      for (const KeyState& row : some) sorter_.add(row);
      notices_.tell("rows of the table", rows_ += std::ssize(some));
    });
    notices_.tell("rows of the table", rows_, -1, true);
    pg::call([snapshot] { UnregisterSnapshot(snapshot); });
  }

  static void read_id(readback::Reader& reader, const KeyState& of, std::span<char> id) {
    reader.read({{static_cast<std::int32_t>(of.place), of.offset, of.offset + 1}});
    while (const auto records = reader.next_whole())
      for (const kafka::Record& record : *records) record.id().copy(id.data(), id.size() - 1);
  }

  void read_topic(readback::Reader& reader, std::int64_t most) {
    std::int64_t count = 0;
    reader.read({});
    while (const auto records = reader.next_whole()) {
      for (const kafka::Record& record : *records)
        if (record.key) sorter_.add(states_.state_of(record));
      count += std::ssize(*records);
      notices_.tell("records of the topic", count, std::max(most, count));
    }
    notices_.tell("records of the topic", count, -1, true);
  }

  void leave_out_later_messages() {
    pg::Cursor keys = pg::call([this] {
      return pg::as_owner([this] {
        return pg::Cursor(GetLatestSnapshot(), "SELECT * FROM outbox._later_keys($1, $2, $3)",
                          {topic_.c_str(), start_.value(1), start_.int4(2)});
      });
    });
    for (pg::Result rows; (rows = pg::call([&] { return pg::as_owner([&] { return keys.fetch(1000); }); })).count > 0;)
      for (const pg::Row& row : rows) sorter_.add(States::of_later_message(pg::call([&] { return row.bytes(1); })));
    pg::call([&] { keys.close(); });
  }

  void compare(TakeDifference take, void* state) {
    for_each_key(sorter_, OneKey(), [&](OneKey& one) {
      const auto found = one.difference();
      split_keys_ += one.is_split() ? 1 : 0;
      if (!found) return;
      const std::optional<KeyState>& record = one.last_record();
      if (record && record->origin == Origin::own && (!newest_own_ || record->timestamp_ms > newest_own_->timestamp_ms))
        newest_own_ = record;
      const auto& [kind, last] = *found;
      const std::string key = states_.key_of(last);
      const Difference difference{kind, kind == Difference::Kind::extra ? InvalidOid : last.place, key, last.origin};
      pg::call([&] { take(difference, state); });
    });
  }

  // Server code. No record of ours can reach the partition that a key had before.
  void warn_of_split_keys() const {
    ereport(WARNING, (errmsg("%lld keys have different last records in several partitions of topic \"%s\"", split_keys_,
                             topic_.c_str()),
                      errdetail("Partitions were added to the topic. A consumer that reads it from the beginning may "
                                "apply the older record last."),
                      errhint("Capture the table to a new topic, and call outbox.backfill().")));
  }

  Original& original_;
  States states_;
  std::string topic_;
  readback::Sorter<KeyState> sorter_;
  readback::Notices notices_;
  pg::Row start_{};
  std::optional<KeyState> newest_own_;  // of the records that differ
  std::int64_t rows_ = 0;
  long long split_keys_ = 0;
};

}  // namespace

void require_reader() {
  const pg::Row marks =
      capture::call_state("SELECT 'outbox._subscriber'::pg_catalog.regproc, 'outbox._rule'::pg_catalog.regproc")[0];
  if (pg::may_execute(marks.oid(1), GetUserId()) || pg::may_execute(marks.oid(2), GetUserId())) return;
  const char* role = GetUserNameFromId(GetUserId(), false);
  ereport(ERROR,
          (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE), errmsg("permission denied: role \"%s\" may not read topics", role),
           errdetail("To compare a table with its topic, its owner must be a subscriber or an operator."),
           errhint("Run: SELECT outbox.grant_subscriber(%s);", quote_literal_cstr(quote_identifier(role)))));
}

void refuse_distributed(Oid table) {
  citus::refuse_distributed(
      table, "the comparison with a topic",
      "outbox.backfill() sends every row again, but deletes no key. If that is enough, call it and "
      "then outbox.accept_differences(). Otherwise capture the table to a new topic.");
}

// An errand does not hold the lock of its table while it waits for the worker, and no snapshot for more than a moment.
void await_published(const char* topic) {
  if (!process::Errand::current) return (void)capture::call_state("SELECT outbox._require_published($1)", topic);
  process::wait_outside_transaction([topic] {
    pg::enter([topic] {
      const process::Transaction transaction(true);
      pg::call([topic] { pg::sql("SELECT outbox._await_published($1)", topic); });
      transaction.commit();
    });
  });
}

void warn_of_other_origin(const char* table, const char* topic, long long keys) {
  if (keys > 0)
    ereport(
        WARNING,
        (errmsg("repair of %s deletes %lld keys that another database has published", table, keys),
         errdetail("The header outbox-origin of their last records is not that of this database."),
         errhint("If that database is meant to publish to topic \"%s\", call outbox.repair() there, without deletes.",
                 topic)));
}

Compared find_differences(Original& original, TakeDifference take, void* state) {
  return TableComparison(original).run(take, state);
}

Compared find_differences(Oid table, TakeDifference take, void* state) {
  capture::require_ownership(table);
  refuse_distributed(table);
  const Oid function = capture::trigger_function();
  Relation relation = relation_open(table, AccessShareLock);
  capture::require_key(capture::require_own_definition(relation, function));
  // The partitions are locked before the snapshot is taken, since a TRUNCATE or a rewrite hides rows from older snapshots.
  (void)capture::leaves_of(relation, AccessShareLock);
  relation_close(relation, NoLock);
  Compared compared;
  pg::enter([&] {
    OwnTable original(table, function);
    compared = find_differences(original, take, state);
  });
  return compared;
}

}  // namespace outbox::compare
