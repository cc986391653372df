// A function of the users that runs as the role that has registered it. Both are stored by name, so that a dump can carry them.
// Server code.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::pg {

struct Registered {
  const char* name;  // with schema and argument types
  const char* role;
  const char* owner;  // of the function, when it was registered
};

// What a function is registered for.
struct Purpose {
  const char* what;                    // "archive function"
  const char* registrar;               // our function that registers it
  const char* hint;                    // how to register it again
  const char* role_kind = "operator";  // the least that a role must be for the registrar
};

struct Callee {
  Oid role;
  Oid function;
};

Oid function_owner(Oid function);
// An error unless the role could register this function now.
Callee look_up(const Registered& registered, const Purpose& purpose);
// For a function that the current role has just registered: its owner can replace its body, and so act as that role.
void warn_of_owner(Oid function);

// The role whose registered function is running; InvalidOid if none is. outbox._acting_role() shows it.
inline Oid acting_role = InvalidOid;

}  // namespace outbox::pg
