#include "receive/inbox/waiters.hpp"

#include <span>

#include "base/pg/error.hpp"
#include "base/shared/shared.hpp"
#include "receive/inbox/latest_row.hpp"

namespace outbox::consume {

namespace {

// A slot has the tag of a name in its upper half, and the number of a PGPROC in the lower one. The tag 0: it is free.
std::span<pg_atomic_uint64> slots() { return shared::get() ? shared::get()->receivers : std::span<pg_atomic_uint64>(); }

uint32 tag_of(const char* name) {
  return hash_combine(string_hash(name, strlen(name) + 1), murmurhash32(MyDatabaseId)) | 1;
}

void set_own_slot(uint32 tag) {
  const auto number = static_cast<uint32>(MyProc - ProcGlobal->allProcs);
  if (!slots().empty()) (void)pg_atomic_exchange_u64(&slots()[number % slots().size()], uint64{tag} << 32 | number);
}

void wake_by_tag(uint32 tag) {
  for (pg_atomic_uint64& slot : slots()) {
    uint64 waiter = pg_atomic_read_u64(&slot);
    if (waiter >> 32 == tag && pg_atomic_compare_exchange_u64(&slot, &waiter, 0))
      return SetLatch(&ProcGlobal->allProcs[static_cast<uint32>(waiter)].procLatch);
  }
}

List* tags_to_wake = NIL;  // in TopTransactionContext

void at_transaction_end(XactEvent event, void* /*nothing*/) {
  if (event != XACT_EVENT_COMMIT && event != XACT_EVENT_ABORT && event != XACT_EVENT_PREPARE) return;
  for (int i = 0; i < list_length(tags_to_wake); i++) wake_by_tag(list_nth_oid(tags_to_wake, i));
  tags_to_wake = NIL;
}

void wake_at_end(const char* name) {
  static bool is_registered = false;
  if (!is_registered) RegisterXactCallback(at_transaction_end, nullptr);
  is_registered = true;
  MemoryContext before = MemoryContextSwitchTo(TopTransactionContext);
  tags_to_wake = list_append_unique_oid(tags_to_wake, tag_of(name));
  MemoryContextSwitchTo(before);
}

Datum wake_receiver(PG_FUNCTION_ARGS) {
  wake_waiter_at_end(text_to_cstring(PG_GETARG_TEXT_PP(0)));
  PG_RETURN_VOID();
}

}  // namespace

void join_waiters(const char* name) { set_own_slot(tag_of(name)); }

void leave_waiters() { set_own_slot(0); }

void wake_waiter(const char* name) { wake_by_tag(tag_of(name)); }

void wake_waiter_at_end(const char* subscription) {
  wake_at_end(subscription);
  const Datum member = latest_row("_consumer_member", {{F_TEXTEQ, CStringGetTextDatum(subscription)}});
  if (member) wake_at_end(TextDatumGetCString(field_of(member, "consumer")));
}

}  // namespace outbox::consume

OUTBOX_SERVER_FUNCTION(outbox_wake_receiver, outbox::consume::wake_receiver);
