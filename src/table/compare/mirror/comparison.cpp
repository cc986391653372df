#include "table/compare/mirror/comparison.hpp"

#include "table/capture/state.hpp"
#include "write/schema/catalog.hpp"

namespace outbox::compare {

CheckedMirror::CheckedMirror(Oid table, const char* function, bool for_writing) {
  if (RecoveryInProgress())
    ereport(ERROR,
            (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE), errmsg("cannot execute %s during recovery", function),
             errdetail("A standby does not connect to Kafka."), errhint("Call it on the primary.")));
  const char* caller = GetUserNameFromId(GetUserId(), false);
  const pg::Row row = capture::call_state("SELECT * FROM outbox._mirror_to_compare($1, $2, $3)", pg::oid_value(table),
                                          caller, for_writing)[0];
  subscription = row.text(1);
  topic = row.text(2);
  version = row.text(3);
  handler = row.datum(4, RECORDOID);
}

MirrorComparison::MirrorComparison(const CheckedMirror& mirror)
    : mirror_(mirror),
      handler_(pg::call([&mirror] { return consume::Handler(mirror.handler); })),
      states_(mirror.subscription, handler_),
      server_(readback::server_for(mirror.topic)),
      reader_(mirror.topic, kafka::Isolation::read_committed, server_.settings->properties),
      schemas_(schema::Registry(server_.registry), mirror.topic),
      offsets_(reader_.offsets()) {}

void MirrorComparison::close() {
  reader_.close();
  states_.close();
}

std::int64_t MirrorComparison::run(const Judge& judge) {
  read_positions();
  read_consumed();
  const std::int64_t rows = read_rows();
  read_the_rest();

  const History::CompareVersions compare = std::bind_front(&MirrorStates::compare_versions, &states_);
  states_.judging([&] {
    for_each_key(sorter_, History(compare), [&](History& history) {
      history.end();
      if (states_.truncate) history.forget_before(*states_.truncate);
      if (history.is_ahead) {
        left_out_keys_++;
      } else if (!history.is_tied) {
        judge(verdict_on(history), history);
      } else if (tied_keys_++ == 0 && history.records.back().of == KeyState::Of::record) {
        first_tied_key_ = states_.shown_key_of(history.records.back());
      }
    });
  });
  pg::call([this] { tell_of_the_rest(); });
  return rows;
}

// A partition without a position has not been read at all.
void MirrorComparison::read_positions() {
  constexpr const char* select =
      "SELECT partition, next, coalesce(last_offset, -1), last_fingerprint FROM outbox._position WHERE subscription = "
      "$1";
  for (const pg::Row& row : pg::call([&] { return pg::sql(GetLatestSnapshot(), select, mirror_.subscription); }))
    positions_[row.int4(1)] = {row.int8(2), row.int8(3), row.int8(4)};
}

void MirrorComparison::read_consumed() {
  std::vector<kafka::Range> consumed;
  for (const auto& [partition, position] : positions_) {
    if (position.next > 0 && partition >= std::ssize(offsets_)) pg::call([this] { refuse_other_log(); });
    if (position.next > 0) consumed.push_back({partition, offsets_[partition].first, position.next});
  }
  read_ranges(consumed, false);
}

std::int64_t MirrorComparison::read_rows() {
  // The partitions are locked before the snapshot is taken, since a TRUNCATE or a rewrite hides rows from older snapshots.
  Snapshot snapshot = pg::call([this] {
    (void)find_all_inheritors(states_.target().oid, AccessShareLock, nullptr);
    return RegisterSnapshot(GetLatestSnapshot());
  });
  std::int64_t rows = 0;
  states_.read_rows(snapshot, [&](const MirrorState& row) {
    sorter_.add(row);
    if (++rows % 1024 == 0) notices_.tell("rows of the table", rows);
  });
  notices_.tell("rows of the table", rows, -1, true);
  pg::call([snapshot] { UnregisterSnapshot(snapshot); });
  return rows;
}

// Each read ends with the offsets of that moment, so an empty one asks for ends that are later than the snapshot of the rows.
void MirrorComparison::read_the_rest() {
  read_ranges({}, true);
  std::vector<kafka::Range> ahead;
  for (const kafka::PartitionOffsets& now : reader_.offsets()) {
    const std::int64_t next = positions_[now.partition].next;
    if (next > now.end) pg::call([this] { refuse_other_log(); });
    ahead.push_back({now.partition, std::max(next, now.first), now.end});
  }
  read_ranges(ahead, true);
  notices_.tell("records of the topic", records_, -1, true);
}

// Without any range the reader would read the whole topic.
void MirrorComparison::read_ranges(const std::vector<kafka::Range>& ranges, bool is_ahead) {
  std::int64_t most = 0;
  for (const kafka::PartitionOffsets& partition : offsets_) most += partition.end - partition.first;
  reader_.read(ranges.empty() ? std::vector{kafka::Range{}} : ranges);
  while (const auto records = reader_.next_whole()) {
    for (const kafka::Record& record : *records) look_at(record, is_ahead);
    states_.read_records(*records, [&](MirrorState state) {
      state.is_ahead = is_ahead;
      has_unread_keys_ |= is_ahead && !state.has_row_key && state.of == KeyState::Of::record;
      sorter_.add(state);
    });
    records_ += std::ssize(*records);
    notices_.tell("records of the topic", records_, std::max(most, records_));
  }
}

// The mirror is about to store the schemas of the records ahead, and would have to wait for this transaction if it stored them too.
void MirrorComparison::look_at(const kafka::Record& record, bool is_ahead) {
  const Position& position = positions_[record.partition];
  if (record.offset == position.last_offset && record.fingerprint() != position.last_fingerprint)
    pg::call([this] { refuse_other_log(); });
  if (is_ahead && !fetches_ahead_) return;
  if (const std::optional<std::string> failure = schemas_.fetch_for(record))
    pg::call([&] {
      ereport(ERROR,
              (errcode(ERRCODE_CONNECTION_FAILURE), errmsg("could not fetch a schema of topic \"%s\"", mirror_.topic),
               errdetail("%s", schema::in_database_encoding(failure->c_str())),
               errhint("Try again when the Schema Registry answers.")));
    });
}

// The mirror would not write a record that is older than its row.
MirrorComparison::Verdict MirrorComparison::verdict_on(const History& history) {
  const MirrorState* newest = history.records.empty() ? nullptr : &history.records.back();
  const bool is_live = newest && newest->of == KeyState::Of::record;
  if (!history.row) return is_live ? Verdict::missing : Verdict::equal;
  if (!is_live) return newest ? Verdict::deleted : Verdict::unknown;
  if (states_.have_same_values(*history.row, *newest)) return Verdict::equal;
  const bool has_versions = history.row->has_version && newest->has_version;
  return has_versions && states_.compare_versions(*history.row, *newest) > 0 ? Verdict::equal : Verdict::stale;
}

// Server code.
void MirrorComparison::tell_of_the_rest() const {
  if (left_out_keys_ > 0)
    ereport(NOTICE,
            (errmsg("left out %lld keys that have records which the mirror has not consumed yet", left_out_keys_)));
  if (tied_keys_ == 0) return;
  ereport(
      WARNING,
      (errmsg("left out %lld keys that have different records of the same time in several partitions of topic \"%s\"",
              tied_keys_, mirror_.topic),
       first_tied_key_.empty() ? 0
                               : errdetail("One of them is %s.", schema::in_database_encoding(first_tied_key_.c_str())),
       errdetail_log("The caller is shown one of them."),
       errhint(
           "Nothing tells which record is the last. Publish those rows again, as a backfill of the original does.")));
}

// Server code.
void MirrorComparison::refuse_other_log() const {
  ereport(ERROR,
          (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
           errmsg("topic \"%s\" is not the log that mirror \"%s\" has read", mirror_.topic, mirror_.subscription),
           errdetail("The topic was recreated or has lost its end, so the mirror's positions mean nothing."),
           errhint("First run: SELECT outbox.seek(%s, 'earliest');", quote_literal_cstr(mirror_.subscription))));
}

}  // namespace outbox::compare
