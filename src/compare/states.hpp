// Gets the rows of a captured table and the records of its topic, and hands on what each says about its key, in one form. C++ code.
#pragma once

#include <functional>

#include "capture/send/table.hpp"
#include "compare/digest.hpp"
#include "compare/key_file.hpp"
#include "readback/reader.hpp"

namespace outbox::compare {

// Owner: one comparison.
class States {
 public:
  // The table is locked.
  States(Oid table, Oid function);
  void close();

  [[nodiscard]] const char* topic() const { return topic_; }
  // `take` gets the rows that meet the condition, some at a time.
  void read_rows(Snapshot snapshot, const std::function<void(std::span<const KeyState>)>& take);
  // The record has a key.
  KeyState state_of(const kafka::Record& record);
  static KeyState of_later_message(std::string_view key);

  // Once all states are made: of a row as its table makes it, of a record as it is on the topic.
  [[nodiscard]] std::string key_of(const KeyState& state) const { return keys_.read(state.key_at); }

 private:
  KeyState state_of(const capture::Table& table, TupleTableSlot* row);
  void read_leaf(Oid oid, Snapshot snapshot, const std::function<void(std::span<const KeyState>)>& take);
  [[nodiscard]] std::optional<std::uint64_t> digest_of(std::string_view payload, std::string_view json_nulls) const;

  Oid table_;
  Oid function_;
  const char* topic_ = nullptr;
  const char* origin_ = nullptr;  // nullptr: this database names none
  bool is_debezium_ = false;
  bool has_schemas_ = false;
  Digest digest_{{}};
  KeyFile keys_;
  MemoryContext scratch_ = nullptr;
};

}  // namespace outbox::compare
