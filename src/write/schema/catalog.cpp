#include "write/schema/catalog.hpp"

#include <array>
#include <map>

#include "base/pg/invalidation.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"
#include "base/pg/text.hpp"

namespace outbox::schema {

namespace {

struct Setting {
  int32 id = 0;
  std::string message;
  bool ignores_ce_type = false;  // Counts for the empty type, and only beside others.
};
using ByType = std::map<std::string, Setting, std::less<>>;  // The empty type stands for all others.

struct Cache {
  std::map<std::string, std::array<ByType, 2>, std::less<>> topics;  // by Part
  std::map<int32, Stored> by_id;
};
Cache* cache = nullptr;  // It ends with the process.

uint64 changes = 1;  // that we were told of
uint64 loaded = 0;
Oid watched = InvalidOid;
Oid watched_schemas = InvalidOid;

void invalidate(Oid relation) {
  if (relation == InvalidOid || relation == watched || relation == watched_schemas) changes++;
}

// The caller's search_path holds, so the statements name the schema of each operator.
pg::Result select_latest(const char* sql, int32 id) {
  Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
  const pg::Result rows = pg::as_owner([&] { return pg::sql(snapshot, sql, id); });
  UnregisterSnapshot(snapshot);
  return rows;
}

// `change` makes no server call, and its exceptions must not reach the server.
template <class F>
void change_cache(F&& change) {
  bool has_memory = true;
  try {
    if (!cache) cache = new Cache;
    change();
  } catch (const std::bad_alloc&) {
    has_memory = false;
  }
  if (!has_memory) ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
}

void add_setting(const pg::Row& row) {
  const std::string_view topic = row.bytes(1);
  const Part part = row.bytes(2) == "key" ? Part::key : Part::value;
  const int32 id = row.int4(4);
  const std::string_view type = row.bytes(6);
  const std::string_view message = row.bytes(7);
  const bool ignores_ce_type = row.boolean(8);
  change_cache([=] {
    cache->topics[std::string(topic)][static_cast<int>(part)][std::string(type)] = {id, std::string(message),
                                                                                    ignores_ce_type};
  });
}

// False without the extension.
bool load() {
  AcceptInvalidationMessages();
  if (loaded == changes) return true;
  const uint64 seen = changes;
  if (!OidIsValid(pg::extension_oid())) return false;
  watched = pg::relation_oid("_topic_schema");
  watched_schemas = pg::relation_oid("_schema");
  change_cache([] { *cache = {}; });
  // A query would keep its lock until the caller's transaction ends, and ALTER EXTENSION UPDATE would have to wait for that.
  Relation table = table_open(watched, AccessShareLock);
  pg::require_columns(table, {TEXTOID, TEXTOID, TEXTOID, INT4OID}, 4);
  Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
  SysScanDesc scan = systable_beginscan(table, InvalidOid, false, snapshot, 0, nullptr);
  // A pg::Row needs a tuple of its own.
  while (HeapTuple tuple = systable_getnext(scan)) add_setting({heap_copytuple(tuple), RelationGetDescr(table)});
  systable_endscan(scan);
  UnregisterSnapshot(snapshot);
  table_close(table, AccessShareLock);
  loaded = seen;
  return true;
}

const Stored* find(int32 id) {
  constexpr std::size_t most = 1000;
  if (const auto found = cache->by_id.find(id); found != cache->by_id.end()) return &found->second;
  const pg::Result rows = select_latest(
      "SELECT s.type, t.text FROM outbox._schema s, "
      "pg_catalog.unnest(pg_catalog.array_prepend(s.schema, s.referenced)) WITH ORDINALITY t (text, n) "
      "WHERE s.id OPERATOR(pg_catalog.=) $1 ORDER BY t.n",
      id);
  if (rows.count == 0) return nullptr;
  const std::string_view type = rows[0].bytes(1);
  auto* texts = static_cast<std::string_view*>(palloc(sizeof(std::string_view) * rows.count));
  for (uint64 i = 0; i < rows.count; i++) texts[i] = rows[i].bytes(2);
  const Stored* stored = nullptr;
  change_cache([&] {
    if (cache->by_id.size() >= most) cache->by_id.clear();
    stored = &(cache->by_id[id] = Stored{id, make_codec(type, {texts, rows.count})});
  });
  return stored;
}

// The header as a consumer reads it: of a repeated one the last value, as Kafka's lastHeader() gives. Empty if there is none. The
// headers may not have been checked yet.
std::string_view last_header(Jsonb* all, const char* name) {
  const JsonbValue* value = getKeyJsonValueFromContainer(&all->root, name, static_cast<int>(strlen(name)), nullptr);
  if (value && value->type == jbvBinary && JsonContainerIsArray(value->val.binary.data))
    value = getIthJsonbValueFromContainer(value->val.binary.data, JsonContainerSize(value->val.binary.data) - 1);
  if (!value) return {};
  if (value->type == jbvString) return {value->val.string.val, static_cast<std::size_t>(value->val.string.len)};
  if (value->type == jbvBool) return value->val.boolean ? "true" : "false";
  return value->type == jbvNumeric
             ? DatumGetCString(DirectFunctionCall1(numeric_out, NumericGetDatum(value->val.numeric)))
             : "";
}

// CloudEvents' binding for Kafka calls the header ce_type.
std::string_view type_in(Datum headers, bool ignores_ce_type) {
  if (!headers) return {};
  Jsonb* all = DatumGetJsonbP(headers);
  if (!JB_ROOT_IS_OBJECT(all)) return {};
  const std::string_view type = last_header(all, "type");
  return type.empty() && !ignores_ce_type ? last_header(all, "ce_type") : type;
}

}  // namespace

Choice choose(std::string_view topic, Part part, Datum headers) {
  if (!load()) return {};
  const auto found = cache->topics.find(topic);
  if (found == cache->topics.end()) return {};
  const ByType& settings = found->second[static_cast<int>(part)];
  if (settings.empty()) return {};
  const bool has_default = settings.begin()->first.empty();
  const bool ignores_ce_type = has_default && settings.size() > 1 && settings.begin()->second.ignores_ce_type;
  const std::string_view type = has_default && settings.size() == 1 ? "" : type_in(headers, ignores_ce_type);
  const auto of_type = type.empty() ? settings.end() : settings.find(type);
  if (of_type == settings.end() && !has_default) return {nullptr, {}, true, type};
  const Setting& chosen = (of_type == settings.end() ? settings.begin() : of_type)->second;
  const Stored* stored = find(chosen.id);
  if (!stored)
    ereport(ERROR,
            (errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("the schema %d of the topic is not in this database", chosen.id),
             errdetail("Was a restore complete?"), errhint("Call outbox.set_schema() again.")));
  return {stored, part == Part::value && stored->codec->is_union() ? type_in(headers, ignores_ce_type) : chosen.message,
          false, type};
}

const Stored* of_id(int32 id) { return load() ? find(id) : nullptr; }

int32 id_in(std::string_view bytes) {
  if (bytes.size() < frame_size || bytes[0] != '\0') return 0;
  uint32 id = 0;
  memcpy(&id, bytes.data() + 1, sizeof id);
  return Max(static_cast<int32>(pg_ntoh32(id)), 0);
}

int sqlstate_of(json::Error::Kind kind) {
  using Kind = json::Error::Kind;
  if (kind == Kind::not_json) return ERRCODE_INVALID_TEXT_REPRESENTATION;
  if (kind == Kind::bad_bytes) return ERRCODE_INVALID_BINARY_REPRESENTATION;
  if (kind == Kind::unsupported) return ERRCODE_FEATURE_NOT_SUPPORTED;
  return kind == Kind::limit ? ERRCODE_PROGRAM_LIMIT_EXCEEDED : ERRCODE_INVALID_PARAMETER_VALUE;
}

const char* in_database_encoding(const char* utf8) {
  if (const text* converted = pg::from_utf8(utf8, static_cast<int>(strlen(utf8)))) return text_to_cstring(converted);
  char* ascii = pstrdup(utf8);
  for (char* at = ascii; *at != '\0'; at++)
    if (IS_HIGHBIT_SET(*at)) *at = '?';
  return ascii;
}

void define_catalog_callback() { pg::on_relation_change(invalidate); }

}  // namespace outbox::schema
