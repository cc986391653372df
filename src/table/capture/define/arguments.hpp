// Gets the arguments of outbox.capture(), and hands on a definition that is checked. Server code.
#pragma once

#include "table/capture/define/definition.hpp"

namespace outbox::capture {

// The function has several signatures, so its arguments are found by their names. One that is omitted is null.
struct Arguments {
  explicit Arguments(FunctionCallInfo fcinfo);

  const char* topic;
  ArrayType* key;
  ArrayType* columns;
  const char* condition;
  const char* format;
  ArrayType* exclude;
  ArrayType* also_exclude;  // from outbox.capture_schema(), which has checked it against all its tables
  std::optional<bool> keyless;
};

// An omitted argument is taken from `present`, or else is the default. The condition is left to the caller. `namesake` is the
// capture of an earlier table with this name, whose excluded columns stay excluded.
Definition given_definition(const Arguments& given, Relation table, const std::optional<Definition>& present,
                            const std::optional<Definition>& namesake);

}  // namespace outbox::capture
