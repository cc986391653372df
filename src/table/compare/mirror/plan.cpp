#include "table/compare/mirror/plan.hpp"

#include "operate/readback/whole.hpp"
#include "table/capture/state.hpp"
#include "table/mirror/signs.hpp"

namespace outbox::compare {

namespace {

class Planner {
 public:
  Planner(const CheckedMirror& mirror, Occasion occasion, bool deletes, Plan& plan)
      : mirror_(mirror), occasion_(occasion), deletes_(deletes), plan_(plan), comparison_(mirror) {}

  void run() {
    const auto& offsets = comparison_.offsets();
    pg::call([&] { plan_.keep_first_offsets(offsets); });
    ask_gate();
    deletes_ &= occasion_ == Occasion::call || comparison_.reader().is_only_compacted();
    if (deletes_ && std::ranges::any_of(offsets, [](const auto& partition) { return partition.first > 0; }))
      refuse_deletes("Kafka has deleted its oldest records.",
                     "Leave out deletes, and delete the rows by hand that the original no longer has. Or move to a new "
                     "topic that is only compacted.");
    known_ = pg::call([this] { return pg::sql("SELECT * FROM outbox._before_repair($1)", mirror_.subscription)[0]; });
    may_lack_earlier_ = known_.boolean(lacks_values_at);
    comparison_.run(std::bind_front(&Planner::judge, this));
    plan_.has_truncate = comparison_.states().truncate.has_value();
    plan_.has_tied_keys = comparison_.has_tied_keys();
    if (plan_.unknown_rows.count() > 0) check_deletes();
    mirror::note_rounding(comparison_.states().target(), comparison_.states().reader());
    fetch_wanted();
    comparison_.close();
    if (doubtful_rows_ > 0) pg::call([this] { warn_of_doubtful_rows(); });
  }

 private:
  using Verdict = MirrorComparison::Verdict;
  enum : int { discarded_at = 1, has_lost_topic_at, lacks_values_at, lacks_deletes_at };
  struct Place {
    std::int32_t partition;
    std::int64_t offset;
    bool operator<(const Place& other) const {
      return std::tie(partition, offset) < std::tie(other.partition, other.offset);
    }
  };

  // See table/follow/copy/gate.sql. The comparison knows by now which records it skips, and has yet to read the others.
  // So a topic that the gate finds whole has a record that counts for each row.
  void ask_gate() {
    enum : int { refuses_deletes_at = 1, spares_deleted_rows_at };
    const pg::Row gate = pg::call([this] {
      return pg::sql(GetLatestSnapshot(), "SELECT * FROM outbox._gate_for_repair($1, $2)",
                     pg::oid_value(comparison_.states().target().oid), occasion_ == Occasion::call)[0];
    });
    spares_deleted_rows_ |= gate.boolean(spares_deleted_rows_at);
    // The mirror of a user's table is paused until this repair has ended, so it cannot catch up first.
    if (deletes_ && spares_deleted_rows_) comparison_.fetch_ahead();
    if (deletes_ && gate.boolean(refuses_deletes_at))
      refuse_deletes("The original has not said yet that it has sent all rows again.",
                     "See outbox.captures at the original. The copy learns of it while both sides are followed.");
  }

  // A delete goes to the partition that its key has now. Once compaction has removed that tombstone, the record in the key's former
  // partition looks like a row that has not changed since.
  bool may_have_outlived_tombstone(const MirrorState& record) {
    const std::optional<std::int64_t> retention_ms = comparison_.reader().tombstone_retention_ms();
    return record.of == KeyState::Of::record && record.is_in_former_partition && retention_ms &&
           now_ms_ - record.timestamp_ms >= *retention_ms;
  }

  void judge(Verdict verdict, const History& history) {
    if (verdict == Verdict::unknown) return plan_removal(*history.row);
    if (verdict == Verdict::deleted && spares_deleted_rows_) return plan_removal(*history.row);
    if (history.records.empty() || (verdict == Verdict::equal && !history.row)) return;
    const MirrorState& newest = history.records.back();
    if (may_have_outlived_tombstone(newest)) {
      // A mirror that has kept up with its topic has seen the tombstone, if there was one.
      (history.row && !known_.boolean(lacks_deletes_at) ? doubtful_rows_ : plan_.lone_records)++;
      if (!history.row) return;
    }
    without_row_key_ += verdict == Verdict::missing && !newest.has_row_key ? 1 : 0;
    plan_.rows_to_write += (verdict == Verdict::missing || verdict == Verdict::stale) && newest.is_readable ? 1 : 0;
    plan_.rows_to_delete += verdict == Verdict::deleted ? 1 : 0;
    // A record may lack columns that earlier ones have, and those were not compared.
    if (verdict != Verdict::equal || (may_lack_earlier_ && history.records.size() > 1))
      for (const MirrorState& record : history.records) want(record);
  }

  void plan_removal(const MirrorState& row) {
    plan_.extra_keys.add(row);
    const std::string key = deletes_ ? comparison_.states().key_text_of(row) : "";
    if (key.empty())
      plan_.kept_rows++;
    else
      pg::call([&] { plan_.unknown_rows.add(key); });
  }

  void want(const MirrorState& record) {
    const auto partition = static_cast<std::int32_t>(record.place);
    wanted_.add({partition, record.offset});
    ends_[partition] = std::max(ends_[partition], record.offset + 1);
  }

  // A row counts as unknown also if its record cannot be read, or has not been published again after the topic was lost.
  void check_deletes() {
    if (comparison_.has_unread_keys())
      refuse_deletes("It has records that the mirror has not consumed, and whose keys cannot be read yet.",
                     "Call outbox.wait_consumed() first.");
    if (without_row_key_ > known_.int8(discarded_at))
      refuse_deletes("It has records whose key does not fit the table.",
                     "Call outbox.repair_mirror() without deletes. It makes dead records of them, which you can "
                     "correct or discard.");
    const MirrorStates& states = comparison_.states();
    const bool is_empty =
        std::ranges::all_of(comparison_.offsets(), [](const auto& partition) { return partition.end == 0; });
    if (is_empty || (known_.boolean(has_lost_topic_at) && states.has_changes && !states.has_backfill))
      refuse_deletes(is_empty ? "It has no records." : "It was lost, and has had no backfill since.",
                     "First backfill the original. If that has no rows, delete the rows of this table.");
  }

  // The follower goes on without deletes, which leaves a problem.
  void refuse_deletes(const char* detail, const char* hint) {
    if (occasion_ != Occasion::call) {
      deletes_ = false;
      plan_.kept_rows += plan_.unknown_rows.left();
      return pg::call([this] { plan_.unknown_rows.end_step(plan_.unknown_rows.left()); });
    }
    pg::call([=, this] {
      ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                      errmsg("topic \"%s\" may lack rows that the original has, so no rows are deleted", mirror_.topic),
                      errdetail("%s", detail), errhint("%s", hint)));
    });
  }

  // A record that compaction has removed meanwhile has a successor, which the mirror will write.
  void fetch_wanted() {
    readback::Reader& reader = comparison_.reader();
    std::optional<std::int32_t> partition;
    std::optional<std::vector<kafka::Record>> records;
    std::size_t next = 0;
    std::string bytes;
    const auto read_on = [&] {
      records = reader.next_whole();
      next = 0;
    };
    wanted_.drain([&](const Place& place) {
      if (std::exchange(partition, place.partition) != place.partition) {
        while (records) read_on();
        reader.read({{place.partition, place.offset, ends_[place.partition]}});
        read_on();
      }
      while (records && (next == records->size() || (*records)[next].offset < place.offset))
        next < records->size() ? void(next++) : read_on();
      if (!records || (*records)[next].offset != place.offset) return;
      bytes.clear();
      readback::append_whole((*records)[next], bytes);
      pg::call([&] { plan_.records.add(bytes); });
    });
  }

  // Server code.
  void warn_of_doubtful_rows() const {
    ereport(WARNING,
            (errmsg("%lld rows have their last record in a partition of topic \"%s\" that their key has left",
                    doubtful_rows_, mirror_.topic),
             errdetail("If such a row was deleted after partitions were added, Kafka may have removed its tombstone."),
             errhint("At the original, outbox.repair() with deletes => true sends those deletes again. It is better to "
                     "move to a new topic.")));
  }

  const CheckedMirror& mirror_;
  Occasion occasion_;
  bool deletes_;
  bool spares_deleted_rows_ = occasion_ == Occasion::no_cause;  // a row with a tombstone counts as unknown
  Plan& plan_;
  MirrorComparison comparison_;
  std::int64_t now_ms_ = std::chrono::system_clock::now().time_since_epoch() / std::chrono::milliseconds(1);
  readback::Sorter<Place> wanted_;
  std::map<std::int32_t, std::int64_t> ends_;  // of the wanted records, by partition
  long long without_row_key_ = 0;              // live records
  pg::Row known_{};
  bool may_lack_earlier_ = false;  // the values of records that are not the newest
  long long doubtful_rows_ = 0;
};

}  // namespace

void make_plan(const CheckedMirror& mirror, Occasion occasion, bool deletes, Plan& plan) {
  Planner(mirror, occasion, deletes, plan).run();
}

}  // namespace outbox::compare
