// The public functions of subscriptions and mirrors cannot be SECURITY DEFINER: they need something of their caller's
// before they go on with the rights of the extension's owner. Server code.
#pragma once

#include "base/pg/lookup.hpp"
#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"

namespace outbox::consume {

inline pg::Value argument(FunctionCallInfo fcinfo, int i) {
  return {get_fn_expr_argtype(fcinfo->flinfo, i), PG_GETARG_DATUM(i), PG_ARGISNULL(i)};
}

// An argument of any type becomes text while the caller's rights hold: to_json() runs the casts and the output function of that type,
// which the caller may have written. It is JSON's text, because that of a time does not depend on DateStyle.
inline pg::Value as_text(const pg::Value& value) {
  return pg::sql("SELECT pg_catalog.to_json($1) OPERATOR(pg_catalog.#>>) '{}'", value)[0].value(1);
}

inline const char* caller() { return GetUserNameFromId(GetUserId(), false); }

// Runs `sql` as the extension's owner, with the caller's role behind `arguments`: a SECURITY DEFINER function could not tell who has
// called it. Unlike pg::as_owner() it is no restricted operation, in which the function of a resent record could defer no trigger.
template <class... Arguments>
Datum for_caller(const char* sql, const Arguments&... arguments) {
  const char* role = caller();
  return pg::as_role(pg::extension_owner(), pg::Restricted::no,
                     [&] { return pg::sql(sql, arguments..., role)[0].value(1).datum; });
}

// Runs `sql` as the extension's owner, with the caller's role and search_path as $1 and $2, and `arguments` behind them.
template <class... Arguments>
pg::Row register_for_caller(const char* sql, const Arguments&... arguments) {
  const char* role = caller();
  const char* search_path = namespace_search_path;
  return pg::as_owner([&] { return pg::sql(sql, role, search_path, arguments...); })[0];
}

}  // namespace outbox::consume
