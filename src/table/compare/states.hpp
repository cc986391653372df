// Gets the rows of a captured table and the records of its topic, and hands on what each says about its key, in one form. C++ code.
#pragma once

#include <functional>

#include "operate/readback/reader.hpp"
#include "table/capture/send/table.hpp"
#include "table/compare/digest.hpp"
#include "table/compare/key_file.hpp"

namespace outbox::compare {

// How a table is published.
struct Published {
  std::string topic;
  std::string origin;  // empty: its database names none
  bool is_debezium = false;
  std::vector<Digest::Column> columns{};
  std::int64_t rows_since_ms = 0;     // following copies skip older records, so those count as stale
  mirror::Description description{};  // empty unless older records are read through it
};

// Server code. The bytes that Kafka gets for a key as a table makes it.
std::string_view key_on_topic(const char* topic, std::string_view key);

// Owner: one comparison.
class States {
 public:
  explicit States(Published published);
  void close();

  [[nodiscard]] const char* topic() const { return topic_.c_str(); }
  // These three are server code. `payload` is nullopt if the row has no message.
  KeyState state_of_row(std::string_view key, std::optional<std::string_view> payload, std::string_view json_nulls);
  KeyState state_without_key(std::string_view shown);
  template <class F>
  void in_scratch(F of_one_row) {
    MemoryContext before = MemoryContextSwitchTo(scratch_);
    of_one_row();
    MemoryContextSwitchTo(before);
    MemoryContextReset(scratch_);
  }

  // The record has a key.
  KeyState state_of(const kafka::Record& record);
  static KeyState of_later_message(std::string_view key);

  // Once all states are made: of a row as its table makes it, of a record as it is on the topic.
  [[nodiscard]] std::string key_of(const KeyState& state) const { return keys_.read(state.key_at); }

 private:
  [[nodiscard]] std::optional<std::string_view> row_in(std::string_view payload) const;
  [[nodiscard]] std::string_view encoded(std::string_view payload) const;
  [[nodiscard]] std::optional<std::uint64_t> digest_of(std::string_view payload, std::string_view json_nulls);

  std::string topic_;
  std::string origin_;
  bool is_debezium_ = false;
  bool has_schemas_ = false;
  std::int64_t rows_since_ms_;
  Digest digest_;
  OlderRows older_rows_;
  std::optional<OlderRows::Row> of_today_;  // It is a member, since an error of the server skips destructors.
  KeyFile keys_;
  MemoryContext scratch_ = nullptr;
};

}  // namespace outbox::compare
