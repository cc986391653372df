// Gets the records of a mirror's topic and the rows of its table, and hands on what each says about its key, in one form. A record is
// converted as the mirror converts it, and belongs to the key of the row that it would write. C++ code, as the extension's owner.
//
// A record may lack columns, and the table may have columns of its own. So a row's digest has the columns that any record has, which
// mostly are those of the newest one. Where the digests differ, the hashes of the single columns decide.
#pragma once

#include "table/compare/key_file.hpp"
#include "table/compare/mirror/history.hpp"
#include "table/mirror/attempts.hpp"
#include "table/mirror/change.hpp"

namespace outbox::compare {

// Owner: one comparison.
class MirrorStates {
 public:
  using Take = std::function<void(const MirrorState&)>;

  MirrorStates(const char* subscription, const consume::Handler& handler);
  void close() { file_.close(); }
  [[nodiscard]] const mirror::Target& target() const { return target_; }
  [[nodiscard]] const mirror::ChangeReader& reader() const { return reader_; }

  // In this order. A tombstone without any key has no state.
  void read_records(std::span<const kafka::Record> records, const Take& take);
  void read_rows(Snapshot snapshot, const Take& take);

  // The others are called in `body`, once all states are made.
  void judging(const std::function<void()>& body) const { attempts_.as_reader(body); }
  [[nodiscard]] bool have_same_values(const MirrorState& row, const MirrorState& record) const;
  int compare_versions(const MirrorState& one, const MirrorState& other);
  // See table/mirror/key_text.hpp. It is empty for a row with NULL in its key. Not for a tombstone.
  [[nodiscard]] std::string key_text_of(const MirrorState& state) const { return file_.read(state.key_at); }
  [[nodiscard]] std::string shown_key_of(const MirrorState& state) const;

  // Of the records that were read.
  bool has_changes = false;             // of a capture or of Debezium
  bool has_backfill = false;            // or a snapshot of Debezium
  std::optional<MirrorState> truncate;  // the last such event of Debezium

 private:
  // The entries of a state in the file. A record's columns are flags, and a row's are the hashes of their values.
  enum Entry : int { key_entry, columns_entry, version_entry };

  [[nodiscard]] KeyHash hash_of_key(std::string_view text, const Datum* values) const;
  [[nodiscard]] MirrorState place_of(const mirror::Input& input) const;
  void keep(MirrorState& state, std::string_view key, std::string_view columns, std::optional<Datum> version);
  MirrorState state_of(const mirror::Input& input);
  std::optional<MirrorState> state_of_unreadable(const mirror::Input& input);
  MirrorState state_of(const pg::Row& row, std::span<const int> selected);
  template <class F>
  auto in_scratch(F body);

  mirror::Target target_;
  mirror::ChangeReader reader_;
  mirror::Attempts attempts_;
  KeyFile file_;
  MemoryContext scratch_;
  std::vector<bool> is_given_;  // by any record
  // Of the row that is being read, by column.
  std::vector<Datum> values_;
  std::vector<std::uint64_t> hashes_;
  std::uint64_t without_key_ = 0;
};

}  // namespace outbox::compare
