#include "base/pg/invalidation.hpp"

namespace outbox::pg {

namespace {

void (*listeners[8])(Oid relation);
size_t listener_count = 0;

void tell_listeners(Datum /*nothing*/, Oid relation) {
  for (size_t i = 0; i < listener_count; i++) listeners[i](relation);
}

}  // namespace

void on_relation_change(void (*listener)(Oid relation)) {
  if (listener_count == lengthof(listeners)) elog(FATAL, "outbox has too many listeners for changes of relations");
  if (listener_count == 0) CacheRegisterRelcacheCallback(tell_listeners, 0);
  listeners[listener_count++] = listener;
}

}  // namespace outbox::pg
