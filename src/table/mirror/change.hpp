// Gets a record, and hands on what it does to its row. C++ code, as the table's owner: the constraints of domains run here.
#pragma once

#include <set>
#include <utility>

#include "base/kafka/fetcher.hpp"
#include "base/kafka/partitioner.hpp"
#include "table/mirror/target.hpp"

namespace outbox::mirror {

// A record of Kafka, or a dead record, as a mirror reads it.
struct Input {
  std::int32_t partition = 0;
  std::int64_t offset = 0;
  std::optional<std::string_view> key;
  std::optional<std::string_view> payload;
  std::string_view op{};        // the header that a capture writes
  bool has_former_key = false;  // a tombstone of outbox.repair() for a row that lives on under a key of another form
  // Only a dead record has these.
  pg::Value record_id{UUIDOID, 0, true};
  TimestampTz failed_at = DT_NOEND;
  std::vector<int> overwritten{};  // the columns that later records have written
  bool is_overtaken = false;
  bool gives_way = false;       // its row is deleted instead, in a try that is rolled back
  std::string_view key_hash{};  // of its key_text(), by which later records have found it; empty if there is none
  // Only a record from Kafka may have these: a header names the schema of its key or value.
  bool has_key_schema_header = false;
  bool has_value_schema_header = false;
  // Only a tombstone with a former key may have this: the key that its row has now.
  std::optional<std::string_view> present_key{};
  std::string_view json_nulls{};  // the header outbox-json-nulls
  // Only a record from Kafka has these.
  std::string_view origin{};
  std::int64_t time_ms = 0;  // when it was made, which a broker's own timestamp does not tell
  bool has_id = false;
  kafka::Partitioner partitioner = kafka::Partitioner::murmur2_random;
  bool is_obsolete = false;   // it is older than Target::rows_since_ms
  bool may_be_early = false;  // it is newer than the table's description, so it is read exactly or not at all
  bool tells_fields = false;  // see ChangeReader::fields
  // Only a repair has this: no record, but the key_text() of a row that is to be deleted.
  std::optional<std::string_view> unwanted_row{};
};

Input input_of(const kafka::Record& record);
// For the header `op`.
inline bool is_of_capture(std::string_view op) {
  return op == "insert" || op == "update" || op == "delete" || op == "read";
}

// The arrays have an element for each column, and belong to the memory context in which the record was read.
struct Change {
  const Input* input = nullptr;
  bool deletes = false;
  std::span<bool> given;
  Datum* values = nullptr;
  bool* nulls = nullptr;
  const char* without_row = nullptr;  // why the change fails if its row does not exist; nullptr if it does not

  [[nodiscard]] bool covers(const Change& other) const;
  [[nodiscard]] bool is_whole(const Target& target) const;
};

// The readable parts of a record that cannot be written, with which later records are compared. All texts are in UTF-8.
struct Remains {
  std::optional<std::string> key;
  std::optional<std::string> version;
  std::optional<std::vector<int>> columns;  // none for a delete, or if the value cannot be read
};

// Lifetime: a batch.
class ChangeReader {
 public:
  explicit ChangeReader(Target& target) : target_(target) {}

  // Throws Misfit or a server error.
  Change read(const Input& input);
  // For a tombstone with a former key: whether this table takes that key and the present one for two rows. Throws a server error.
  bool has_own_row(const Input& input);
  // The `op` of the envelope that was read last, or 'd' for any other delete, or else 0.
  [[nodiscard]] char operation() const { return op_; }
  // After an error: the column that was being read; nullptr if none was.
  const Column* take_failed_column() { return std::exchange(reading_, nullptr); }
  // After an error: whether the record's key is not the key of the row in its value.
  bool take_failed_comparison() { return std::exchange(comparing_, false); }
  // `convert`: false takes the key as it is written, for one that its type refuses.
  Remains remains_of(const Input& input, bool convert);

  std::set<std::string, std::less<>> left_out;  // the fields without a column
  std::set<int> rounded;                        // the columns that could not hold a value exactly
  // Of the record that tells them, if it is a whole row of a capture or of Debezium; and the time of that record.
  std::vector<std::string> fields;
  std::int64_t fields_ms = 0;

 private:
  void parse(const Input& input);
  Node open_envelope(const Node& root);
  void find_fields(const Node& row);
  Node parse_key(std::string_view bytes, bool is_text);
  bool key_literal(const Input& input, std::size_t part);
  void value_literal(int column);
  void read_value(int column, Change& change);
  void read_absent(const Input& input, Change& change);
  void note_left_out(std::string_view field);
  void refuse_if_early() const;
  void find_json_nulls(std::string_view header);
  Change removal_of(const Input& input);
  Datum convert_literal(int column);
  void read_key(const Input& input, Change& change);
  void check_operation(const Input& input) const;

  Target& target_;
  ConnectSchemas schemas_;
  const Column* reading_ = nullptr;
  bool comparing_ = false;
  // Of the record that is being read.
  std::optional<Content> value_;
  std::optional<Content> key_;
  Dialect dialect_;
  bool may_be_early_ = false;
  char op_ = 0;  // of an envelope; 'd' also for a tombstone
  const char* without_row_ = nullptr;
  std::vector<Node> fields_;  // by column
  std::string literal_;
  bool is_rounded_ = false;  // of literal_
};

}  // namespace outbox::mirror
