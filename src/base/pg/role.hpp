// The one way to act as another role. Server code. After an error, the abort of the transaction or subtransaction goes back.
#pragma once

#include <type_traits>

#include "base/pg/lookup.hpp"

namespace outbox::pg {

// No code that runs as another role can leave that role by SET ROLE. A restricted operation can also create no temporary table, defer
// no trigger and open no WITH HOLD cursor, all of which could run code later with the rights of whoever goes on. A restriction that
// is in force stays in force.
enum class Restricted : bool { no, yes };

struct CurrentRole {
  Oid role = InvalidOid;
  int security_context = 0;
};

// For a change of role that does not fit into one function. Returns what go_back() needs.
inline CurrentRole become(Oid role, Restricted restricted) {
  CurrentRole before;
  GetUserIdAndSecContext(&before.role, &before.security_context);
  SetUserIdAndSecContext(role, before.security_context | SECURITY_LOCAL_USERID_CHANGE |
                                   (restricted == Restricted::yes ? SECURITY_RESTRICTED_OPERATION : 0));
  return before;
}

inline void go_back(const CurrentRole& before) { SetUserIdAndSecContext(before.role, before.security_context); }

// The role stays. This is for a process of ours, in whose own transaction a user's function may defer triggers.
inline void lift_restriction() { SetUserIdAndSecContext(GetUserId(), SECURITY_LOCAL_USERID_CHANGE); }

template <class F>
auto as_role(Oid role, Restricted restricted, F&& body) {
  const CurrentRole before = become(role, restricted);
  if constexpr (std::is_void_v<std::invoke_result_t<F&>>) {
    body();
    go_back(before);
  } else {
    const auto result = body();
    go_back(before);
    return result;
  }
}

// As the owner of the extension.
template <class F>
auto as_owner(F&& body) {
  return as_role(extension_owner(), Restricted::yes, body);
}

}  // namespace outbox::pg
