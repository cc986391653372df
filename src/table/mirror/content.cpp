#include "table/mirror/content.hpp"

#include "base/pg/error.hpp"
#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"
#include "table/mirror/misfit.hpp"
#include "write/schema/catalog.hpp"

namespace outbox::mirror {

namespace {

using json::Json;

constexpr int deepest_json = 1000;

std::string_view text_of(const json::Value* object, std::string_view name) {
  const json::Value* found = object ? object->member(name) : nullptr;
  return found && found->kind == Json::string ? found->text : std::string_view();
}

// Avro wraps the type of a field in the field, and an optional type in a union with "null".
const json::Value* type_in(const json::Value* schema) {
  if (!schema) return nullptr;
  if (schema->kind == Json::array) {
    for (const json::Value* branch = schema->first(); branch != schema->next(); branch = branch->next())
      if (branch->text != "null") return branch;
    return nullptr;
  }
  const json::Value* type = schema->member("type");
  return type && type->kind != Json::string ? type_in(type) : schema;
}

const json::Value* field_in(const json::Value* schema, std::string_view name) {
  const json::Value* fields = schema ? schema->member("fields") : nullptr;
  if (!fields || fields->kind != Json::array) return nullptr;
  const char* attribute = text_of(schema, "type") == "record" ? "name" : "field";
  for (const json::Value* field = fields->first(); field != fields->next(); field = field->next())
    if (text_of(field, attribute) == name) return type_in(field);
  return nullptr;
}

// Server code. is_fault_of_record() knows this function by its name, and lets the mirror wait.
void raise_needs_another_build(std::int32_t id, const char* why) {
  ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
                  errmsg("a record needs schema %d, but %s", id, schema::in_database_encoding(why)),
                  errhint("%s", schema::needs_another_build)));
}

void check_usable(const schema::Stored& stored) {
  const json::Error* error = stored.codec->why_unusable();
  if (!error) return;
  if (error->kind == json::Error::Kind::unsupported)
    pg::call([&] { raise_needs_another_build(stored.id, error->what()); });
  throw Misfit{schema::sqlstate_of(error->kind),
               "schema " + std::to_string(stored.id) + " cannot be used: " + error->what()};
}

void decode_framed(std::string_view bytes, std::int32_t id, std::string& to) {
  const schema::Stored* stored = pg::call([id] { return schema::of_id(id); });
  if (!stored) throw Misfit{ERRCODE_UNDEFINED_OBJECT, "schema " + std::to_string(id) + " is not known"};
  check_usable(*stored);
  stored->codec->decode(bytes.substr(schema::frame_size), to);
}

}  // namespace

Node Node::member(std::string_view name) const {
  return {value ? value->member(name) : nullptr, field_in(schema, name)};
}

Node Node::element(const json::Value* element) const {
  return {element, schema ? type_in(schema->member("items")) : nullptr};
}

std::string_view Node::logical_name() const {
  const std::string_view in_avro = text_of(schema, "connect.name");
  return in_avro.empty() ? text_of(schema, "name") : in_avro;
}

// The Avro decoder writes bytes as a bytea is written, and a decimal as a number.
bool Node::has_bytes_in_base64() const {
  return is(Json::string) && text_of(schema, "type") == "bytes" && !value->text.starts_with("\\x");
}

const json::Value* ConnectSchemas::find(std::int32_t id) {
  // A .proto text is no JSON, though its options may have Connect's names.
  static pg::Statement select{
      "SELECT s.schema FROM outbox._schema s WHERE s.id OPERATOR(pg_catalog.=) $1 "
      "AND s.type OPERATOR(pg_catalog.<>) 'PROTOBUF'"};
  const auto [place, is_new] = by_id_.try_emplace(id);
  Parsed& parsed = place->second;
  if (is_new) {
    for (const pg::Row& row : pg::call([id] { return pg::as_owner([id] { return select(id); }); }))
      parsed.text = json::without_comments(pg::call([&row] { return row.bytes(1); }));
    parsed.is_derived = parsed.text.find("\"outbox.derived\"") != std::string::npos;
    if (parsed.text.find("\"connect.name\"") != std::string::npos) parsed.document.emplace(parsed.text, deepest_json);
  }
  return parsed.document ? &parsed.document->root() : nullptr;
}

Content::Content(std::string_view bytes, bool may_be_wrapped, ConnectSchemas& schemas) try {
  if (const std::int32_t id = schema::id_in(bytes)) {
    decode_framed(bytes, id, decoded_);
    bytes = decoded_;
    root_.schema = schemas.find(id);
    has_json_in_strings_ = !schemas.is_derived(id);  // The decoder has unpacked the JSON of a derived schema.
  }
  root_.value = &document_.emplace(bytes, deepest_json).root();
  if (!may_be_wrapped || !root_.is(Json::object) || root_.value->count != 2) return;
  const Node schema = root_.member("schema");
  const Node payload = root_.member("payload");
  if (payload.value && (schema.is(Json::object) || schema.is(Json::null)))
    root_ = {payload.value, schema.is_null() ? nullptr : schema.value};
} catch (const json::Error& error) {
  throw Misfit{schema::sqlstate_of(error.kind), error.what()};
}

bool has_known_schema(std::string_view bytes) {
  const std::int32_t id = schema::id_in(bytes);
  return id != 0 && pg::call([id] { return schema::of_id(id); });
}

void check_schema_of_key(std::string_view key) {
  const std::int32_t id = schema::id_in(key);
  if (const schema::Stored* stored = id != 0 ? pg::call([id] { return schema::of_id(id); }) : nullptr)
    check_usable(*stored);
}

void check_without_frame(std::string_view bytes, std::string_view header) try {
  const json::Document json(bytes, deepest_json);
} catch (const json::Error& error) {
  if (error.kind != json::Error::Kind::not_json) return;
  throw Misfit{ERRCODE_FEATURE_NOT_SUPPORTED,
               "the record names its schema in the header " + std::string(header) +
                   ", which a mirror does not read: let the producer write the schema's id before the data"};
}

}  // namespace outbox::mirror
