// The rules of outbox._topic, kept in the process. Gets a topic's name, hands on the rule that applies.
//
// Read with the latest snapshot, also in a REPEATABLE READ transaction, and again after each relcache invalidation of the
// table. Server code, but what only looks things up.
//
// The longest prefix of a name among many is found by halving: in byte order, every prefix of the name stands before it, and
// all between the longest one and the name begin with that. So the last prefix that is not behind the name is the one, or
// leads to it by its chain of shorter prefixes.
#include "write/topic/rule.hpp"

#include <algorithm>

#include "base/pg/invalidation.hpp"
#include "base/pg/lookup.hpp"
#include "settings.hpp"

namespace outbox::topic {

namespace {

enum Column : AttrNumber {
  pattern_column = 1,
  attempts_column,
  backoff_column,
  backoff_cap_column,
  order_column,
  strict_column,
  bytes_column,
  server_column,
  timestamps_column,
  dead_letter_column
};

struct Entry {
  char pattern[256];
  int32 size;      // of the name, or of the prefix without its "*"
  int32 shorter;   // the next shorter prefix of this one; -1: none
  bool is_prefix;  // pattern[size] is the "*"
  Rule rule;
  [[nodiscard]] std::string_view name() const { return {pattern, static_cast<size_t>(size)}; }
};

// Exact names first, then prefixes; each in byte order.
struct Rules {
  MemoryContext context;
  Entry* entries;
  int32 count;
  int32 exact;  // of them
};
Rules rules{};

constexpr uint64 never = 0;
uint64 changes = 1;  // that we were told of
uint64 loaded = never;
Oid watched = InvalidOid;  // outbox._topic

void invalidate(Oid relation) {
  if (relation == InvalidOid || relation == watched) changes++;
}

// ---- reading

int64 milliseconds(const Interval* value) {
  constexpr int64 a_day = INT64CONST(86'400'000);
  const int64 ms = value->time / 1000 + (value->day + int64{value->month} * DAYS_PER_MONTH) * a_day;
  return Max(ms, 1);
}

void copy(char* to, size_t size, const text* from) {
  const size_t length = VARSIZE_ANY_EXHDR(from);
  if (length >= size) elog(ERROR, "a value of %zu bytes in outbox._topic is too long", length);
  memcpy(to, VARDATA_ANY(from), length);
  to[length] = '\0';
}

struct Fields {
  HeapTuple tuple;
  TupleDesc desc;
  // False: NULL, so the default stands.
  bool get(Column column, Datum* value) const {
    bool null;
    *value = heap_getattr(tuple, column, desc, &null);
    return !null;
  }
  bool is(Column column, const char* word) const {
    Datum value;
    return get(column, &value) && strcmp(TextDatumGetCString(value), word) == 0;
  }
};

void fill(Rule* rule, const Fields& fields) {
  Datum value;
  if (fields.get(attempts_column, &value)) rule->attempts = Max(DatumGetInt32(value), 1);
  if (fields.get(backoff_column, &value)) rule->backoff_ms = milliseconds(DatumGetIntervalP(value));
  if (fields.get(backoff_cap_column, &value)) rule->backoff_cap_ms = milliseconds(DatumGetIntervalP(value));
  if (fields.is(order_column, "block_key")) rule->order = Order::block_key;
  if (fields.is(order_column, "lax")) rule->order = Order::lax;
  if (fields.get(strict_column, &value)) rule->strict = DatumGetBool(value);
  if (fields.get(bytes_column, &value)) rule->max_message_bytes = DatumGetInt32(value);
  if (fields.get(server_column, &value)) copy(rule->server, sizeof rule->server, DatumGetTextPP(value));
  rule->retime = fields.is(timestamps_column, "now");
  if (fields.get(dead_letter_column, &value))
    copy(rule->dead_letter_topic, sizeof rule->dead_letter_topic, DatumGetTextPP(value));
}

void fill(Entry* entry, const Fields& fields) {
  *entry = Entry{};
  copy(entry->pattern, sizeof entry->pattern, DatumGetTextPP(pg::not_null(fields.tuple, pattern_column, fields.desc)));
  entry->size = static_cast<int32>(strlen(entry->pattern));
  entry->is_prefix = entry->size > 0 && entry->pattern[entry->size - 1] == '*';
  if (entry->is_prefix) entry->size--;
  fill(&entry->rule, fields);
}

bool before(const Entry& a, const Entry& b) { return a.is_prefix != b.is_prefix ? !a.is_prefix : a.name() < b.name(); }

void arrange(Rules* read) {
  std::sort(read->entries, read->entries + read->count, before);
  for (int32 i = 0; i < read->count; i++) {
    Entry& entry = read->entries[i];
    if (!entry.is_prefix) read->exact = i + 1;
    entry.shorter = entry.is_prefix && i > read->exact ? i - 1 : -1;
    while (entry.shorter >= 0 && !entry.name().starts_with(read->entries[entry.shorter].name()))
      entry.shorter = read->entries[entry.shorter].shorter;
  }
}

Rules read_rules(Relation relation) {
  Rules read{AllocSetContextCreate(CurrentMemoryContext, "outbox rules of topics", ALLOCSET_SMALL_SIZES), nullptr, 0,
             0};
  int32 room = 8;
  read.entries = static_cast<Entry*>(MemoryContextAlloc(read.context, sizeof(Entry) * room));
  Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
  SysScanDesc scan = systable_beginscan(relation, InvalidOid, false, snapshot, 0, nullptr);
  HeapTuple tuple;
  while (HeapTupleIsValid(tuple = systable_getnext(scan))) {
    if (read.count == room) read.entries = static_cast<Entry*>(repalloc(read.entries, sizeof(Entry) * (room *= 2)));
    fill(&read.entries[read.count++], {tuple, RelationGetDescr(relation)});
  }
  systable_endscan(scan);
  UnregisterSnapshot(snapshot);
  arrange(&read);
  return read;
}

void replace(const Rules& by) {
  MemoryContext old = rules.context;
  if (by.context) MemoryContextSetParent(by.context, TopMemoryContext);
  rules = by;
  if (old) MemoryContextDelete(old);
}

Relation open_topics() {
  watched = pg::relation_oid("_topic");
  Relation relation = OidIsValid(watched) ? pg::try_open(watched, AccessShareLock) : nullptr;
  if (relation)
    pg::require_columns(
        relation, {TEXTOID, INT4OID, INTERVALOID, INTERVALOID, TEXTOID, BOOLOID, INT4OID, TEXTOID, TEXTOID, TEXTOID},
        1);
  return relation;
}

// ---- looking up

const Entry* find(std::string_view topic) {
  const Entry* const names = rules.entries;
  const Entry* const prefixes = names + rules.exact;
  const auto is_before = [](const Entry& entry, std::string_view name) { return entry.name() < name; };
  const Entry* exact = std::lower_bound(names, prefixes, topic, is_before);
  if (exact != prefixes && exact->name() == topic) return exact;
  const auto is_behind = [](std::string_view name, const Entry& entry) { return name < entry.name(); };
  const Entry* behind = std::upper_bound(prefixes, names + rules.count, topic, is_behind);
  int32 found = behind == prefixes ? -1 : static_cast<int32>(behind - names) - 1;
  while (found >= 0 && !topic.starts_with(names[found].name())) found = names[found].shorter;
  return found < 0 ? nullptr : names + found;
}

}  // namespace

void load_rules() {
  AcceptInvalidationMessages();
  if (loaded == changes) return;
  // A change that we are told of while we read was committed after our caller began; it counts the next time.
  const uint64 seen = changes;
  Relation relation = open_topics();
  if (!relation) {  // no extension: looked for again the next time
    replace(Rules{});
    return;
  }
  replace(read_rules(relation));
  table_close(relation, AccessShareLock);
  loaded = seen;
}

const Rule& rule_of(std::string_view topic) {
  static constexpr Rule no_rule;
  const Entry* found = rules.count > 0 ? find(topic) : nullptr;
  return found ? found->rule : no_rule;
}

std::string_view pattern_of(std::string_view topic) {
  const Entry* found = rules.count > 0 ? find(topic) : nullptr;
  return found ? found->pattern : "";
}

int32 max_bytes(const Rule& rule) {
  return rule.max_message_bytes > 0 ? Min(rule.max_message_bytes, settings::max_message_bytes)
                                    : settings::max_message_bytes;
}

bool any_rules() { return rules.count > 0; }

void define_rules_callback() { pg::on_relation_change(invalidate); }

}  // namespace outbox::topic
