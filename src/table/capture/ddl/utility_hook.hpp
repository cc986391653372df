// Follows DDL on captured tables. The hook for utility statements calls this. Server code.
#pragma once

#include "table/capture/ddl/watch.hpp"

namespace outbox::capture {

// outbox._capture() if the statement may touch a capture; else InvalidOid.
Oid function_if_watched(Node* statement);
// `watch` is null within another statement that is watched.
void before_statement(Node* statement, Watch* watch);
void after_statement(Node* statement);

template <class F>
void follow(Node* statement, F run) {
  const Oid function = function_if_watched(statement);
  if (!OidIsValid(function)) return run();
  // A query may run any other statement, and each needs a watch of its own.
  const bool has_query = IsA(statement, CreateTableAsStmt);
  if (has_query) run();
  watching(Watch::Of::statement, function, [&](Watch* watch) {
    before_statement(statement, watch);
    if (!has_query) run();
    after_statement(statement);
  });
}

}  // namespace outbox::capture
