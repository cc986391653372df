// Gets a statement, and tells how it converts the values of columns. No shape of a table shows that. Server code.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::capture {

// The names of columns.
struct Conversions {
  List* casts = NIL;        // with a USING that is a plain cast
  List* expressions = NIL;  // with any other USING, or with SET EXPRESSION
};

// `statement` may be null.
Conversions conversions_of(Node* statement);

}  // namespace outbox::capture
