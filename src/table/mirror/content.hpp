// Gets the bytes of a key or value, and hands on the JSON in them with what is known of its schema. C++ code.
#pragma once

#include <map>
#include <memory>
#include <optional>

#include "format/json/error.hpp"
#include "format/json/json.hpp"

namespace outbox::mirror {

// A JSON value and its part of a schema of Kafka Connect or of Avro. Either is nullptr if there is none.
struct Node {
  const json::Value* value = nullptr;
  const json::Value* schema = nullptr;

  [[nodiscard]] bool is(json::Json kind) const { return value && value->kind == kind; }
  [[nodiscard]] bool is_null() const { return !value || is(json::Json::null); }
  [[nodiscard]] Node member(std::string_view name) const;
  [[nodiscard]] Node element(const json::Value* element) const;
  // Like "io.debezium.time.MicroTimestamp"; empty if the schema has none.
  [[nodiscard]] std::string_view logical_name() const;
  [[nodiscard]] bool has_bytes_in_base64() const;
};

// Keeps the Avro schemas that Kafka Connect has written, since Debezium states its units in their attributes. Lifetime: a batch.
class ConnectSchemas {
 public:
  // nullptr for any other schema.
  const json::Value* find(std::int32_t id);
  // Whether outbox.avro_schema() has written a schema that find() was asked for.
  [[nodiscard]] bool is_derived(std::int32_t id) const { return by_id_.at(id).is_derived; }

 private:
  struct Parsed {
    std::string text;
    std::optional<json::Document> document;
    bool is_derived = false;
  };
  std::map<std::int32_t, Parsed> by_id_;
};

// Points into the bytes, which must outlive it. The constructor throws Misfit.
class Content {
 public:
  // `may_be_wrapped`: an object of just "schema" and "payload" is the work of Kafka Connect's JsonConverter.
  Content(std::string_view bytes, bool may_be_wrapped, ConnectSchemas& schemas);

  [[nodiscard]] const Node& root() const { return root_; }
  [[nodiscard]] bool has_json_in_strings() const { return has_json_in_strings_; }

 private:
  std::string decoded_;
  std::optional<json::Document> document_;
  Node root_;
  bool has_json_in_strings_ = false;
};

// Whether the bytes are in the registry's framing, with a schema that this database has.
bool has_known_schema(std::string_view bytes);

// Throws Misfit if the key has a schema that cannot be used. It would otherwise be taken for a key without a schema.
void check_schema_of_key(std::string_view key);

// The serializers of Confluent Platform 8 can name the schema in one of these headers, and then write no frame.
constexpr std::string_view key_schema_header = "__key_schema_id";
constexpr std::string_view value_schema_header = "__value_schema_id";
// For a key or value whose record has such a header. Throws Misfit unless the bytes are JSON, which needs no schema.
void check_without_frame(std::string_view bytes, std::string_view header);

}  // namespace outbox::mirror
