#include "table/capture/send/headers.hpp"

#include "base/citus/citus.hpp"
#include "table/capture/send/failed.hpp"
#include "table/capture/state.hpp"
#include "write/enqueue/record_format.hpp"
#include "write/log/identity.hpp"

namespace outbox::capture {

// Each node of Citus would have an origin of its own, and mirrors would take them for several databases.
const char* own_origin() {
  if (citus::is_present()) return nullptr;
  // The same as outbox.origin(), which would cost a session's first change the start of PL/pgSQL and a plan.
  const identity::Identity first = identity::first();
  const uint64 cluster = pg_hton64(static_cast<uint64>(first.system_identifier));
  const uint32 database = pg_hton32(first.database);
  char both[sizeof cluster + sizeof database];
  memcpy(both, &cluster, sizeof cluster);
  memcpy(both + sizeof cluster, &database, sizeof database);
  const Datum hash = DirectFunctionCall1(sha256_bytea, PointerGetDatum(cstring_to_text_with_len(both, sizeof both)));
  constexpr std::size_t bytes = 6;
  auto* origin = static_cast<char*>(palloc0(2 * bytes + 1));
  (void)hex_encode(VARDATA(DatumGetByteaP(hash)), bytes, origin);
  return origin;
}

namespace {

// The origin of a database never changes while it has this view, which is gone with the extension.
Datum own_headers(Operation operation) {
  constexpr const char* names[] = {"insert", "update", "delete", "read"};
  static MemoryContext memory = AllocSetContextCreate(TopMemoryContext, "outbox headers", ALLOCSET_SMALL_SIZES);
  static Datum parsed[lengthof(names)];
  static std::optional<Oid> parsed_for;
  static LocalTransactionId checked_in = InvalidLocalTransactionId;
  if (checked_in != pg::local_transaction_id() && parsed_for != pg::relation_oid("_shapes")) {
    const char* origin = own_origin();
    const char* more = origin ? psprintf(R"(, "%s": "%s")", enqueue::origin_header.data(), origin) : "";
    parsed_for.reset();
    MemoryContextReset(memory);
    MemoryContext before = MemoryContextSwitchTo(memory);
    for (std::size_t i = 0; i < lengthof(names); i++)
      parsed[i] = DirectFunctionCall1(jsonb_in, CStringGetDatum(psprintf(R"({"op": "%s"%s})", names[i], more)));
    MemoryContextSwitchTo(before);
    parsed_for = pg::relation_oid("_shapes");
  }
  checked_in = pg::local_transaction_id();
  return parsed[static_cast<std::size_t>(operation)];
}

}  // namespace

enqueue::Field headers_of(Operation operation, const char* json_nulls) {
  // Any role may set outbox.headers, and must not choose the partition or the time of a row's state by that.
  const enqueue::Field headers =
      enqueue::without_placement(enqueue::with_transaction_headers({own_headers(operation), false}));
  if (!json_nulls) return headers;
  StringInfo header = makeStringInfo();
  appendStringInfo(header, R"({"%s": )", enqueue::json_nulls_header.data());
  escape_json(header, json_nulls);
  appendStringInfoChar(header, '}');
  return with_header(headers, header->data);
}

}  // namespace outbox::capture
