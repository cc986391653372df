// A table of settings by topic, kept in the process. Its first column is the name of a topic, or a prefix with a "*" at its end.
//
// Read with the latest snapshot, also in a REPEATABLE READ transaction, and again after each relcache invalidation of the
// table. Server code, but what only looks things up.
//
// The longest prefix of a name among many is found by halving: in byte order, every prefix of the name stands before it, and
// all between the longest one and the name begin with that. So the last prefix that is not behind the name is the one, or
// leads to it by its chain of shorter prefixes.
#pragma once

#include <algorithm>
#include <string_view>

#include "base/pg/lookup.hpp"

namespace outbox::topic {

struct Fields {
  HeapTuple tuple;
  TupleDesc desc;
  // False: NULL, so the default stands.
  bool get(AttrNumber column, Datum* value) const {
    bool null;
    *value = heap_getattr(tuple, column, desc, &null);
    return !null;
  }
  bool is(AttrNumber column, const char* word) const {
    Datum value;
    return get(column, &value) && strcmp(TextDatumGetCString(value), word) == 0;
  }
};

// Owner: the process, as a static object.
template <class Value>
class ByPattern {
 public:
  struct Entry {
    std::string_view pattern;
    const Entry* shorter;  // the longest prefix that also covers all topics of this entry; null: none does
    Value value;
    [[nodiscard]] bool is_prefix() const { return pattern.ends_with('*'); }
    [[nodiscard]] std::string_view name() const { return pattern.substr(0, pattern.size() - (is_prefix() ? 1 : 0)); }
  };

  // `check` refuses a table of another shape. What `read` allocates lasts as long as its value.
  constexpr ByPattern(const char* table, void (*check)(Relation), Value (*read)(const Fields&))
      : table_(table), check_(check), read_(read) {}

  // In a transaction: reads the table again if it has changed.
  void load() {
    AcceptInvalidationMessages();
    if (loaded_ == changes_) return;
    // A change that we are told of while we read was committed after our caller began; it counts the next time.
    const uint64 seen = changes_;
    watched_ = pg::relation_oid(table_);
    Relation relation = OidIsValid(watched_) ? pg::try_open(watched_, AccessShareLock) : nullptr;
    if (!relation) return replace({});  // no extension: looked for again the next time
    check_(relation);
    replace(read_all(relation));
    table_close(relation, AccessShareLock);
    loaded_ = seen;
  }
  void invalidate(Oid relation) {
    if (relation == InvalidOid || relation == watched_) changes_++;
  }

  [[nodiscard]] bool empty() const { return all_.count == 0; }
  // The exact name before the longest prefix. Valid until the next load().
  [[nodiscard]] const Entry* find(std::string_view topic) const {
    const Entry* const prefixes = all_.entries + all_.exact;
    const auto is_before = [](const Entry& entry, std::string_view name) { return entry.pattern < name; };
    const auto* exact = std::lower_bound<const Entry*>(all_.entries, prefixes, topic, is_before);
    return exact != prefixes && exact->pattern == topic ? exact : longest(prefixes, all_.entries + all_.count, topic);
  }

 private:
  // Exact names first, then prefixes; each in byte order.
  struct Entries {
    MemoryContext context = nullptr;
    Entry* entries = nullptr;
    int32 count = 0;
    int32 exact = 0;  // of them
  };

  static const Entry* longest(const Entry* prefixes, const Entry* end, std::string_view topic) {
    const auto is_behind = [](std::string_view name, const Entry& entry) { return name < entry.name(); };
    const Entry* behind = std::upper_bound(prefixes, end, topic, is_behind);
    const Entry* found = behind == prefixes ? nullptr : behind - 1;
    while (found && !topic.starts_with(found->name())) found = found->shorter;
    return found;
  }

  static void arrange(Entries* read) {
    Entry* const end = read->entries + read->count;
    std::sort(read->entries, end, [](const Entry& a, const Entry& b) {
      return a.is_prefix() != b.is_prefix() ? !a.is_prefix() : a.name() < b.name();
    });
    Entry* const prefixes = std::find_if(read->entries, end, [](const Entry& entry) { return entry.is_prefix(); });
    read->exact = static_cast<int32>(prefixes - read->entries);
    for (Entry* prefix = prefixes; prefix != end; prefix++) prefix->shorter = longest(prefixes, prefix, prefix->name());
    for (Entry* name = read->entries; name != prefixes; name++) name->shorter = longest(prefixes, end, name->name());
  }

  Entries read_all(Relation relation) const {
    Entries read{AllocSetContextCreate(CurrentMemoryContext, "outbox rules of topics", ALLOCSET_SMALL_SIZES)};
    int32 room = 8;
    read.entries = static_cast<Entry*>(MemoryContextAlloc(read.context, sizeof(Entry) * room));
    Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
    SysScanDesc scan = systable_beginscan(relation, InvalidOid, false, snapshot, 0, nullptr);
    for (HeapTuple tuple; HeapTupleIsValid(tuple = systable_getnext(scan));) {
      if (read.count == room) read.entries = static_cast<Entry*>(repalloc(read.entries, sizeof(Entry) * (room *= 2)));
      const Fields fields{tuple, RelationGetDescr(relation)};
      MemoryContext before = MemoryContextSwitchTo(read.context);
      read.entries[read.count++] = {TextDatumGetCString(pg::not_null(tuple, 1, fields.desc)), nullptr, read_(fields)};
      MemoryContextSwitchTo(before);
    }
    systable_endscan(scan);
    UnregisterSnapshot(snapshot);
    arrange(&read);
    return read;
  }

  void replace(const Entries& by) {
    MemoryContext old = all_.context;
    if (by.context) MemoryContextSetParent(by.context, TopMemoryContext);
    all_ = by;
    if (old) MemoryContextDelete(old);
  }

  const char* table_;
  void (*check_)(Relation);
  Value (*read_)(const Fields&);
  Entries all_{};
  uint64 changes_ = 1;  // that we were told of
  uint64 loaded_ = 0;
  Oid watched_ = InvalidOid;
};

}  // namespace outbox::topic
