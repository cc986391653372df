// A definition as the arguments of the row trigger. They are in users' dumps, so each released form is read for ever. Server code.
//
//   since 0.4   'topic=public.t', 'format=row', 'key={id}', 'columns={}', 'rows=all rows', in any order;
//               if columns are excluded, also 'exclude={secret}' and 'renamed={}'
//   0.3         the first five values without their names, in this order
#pragma once

#include "table/capture/define/definition.hpp"

namespace outbox::capture {

// Both are lists of C strings. An argument of a later version is an error, since it may say that a column is secret.
Definition from_arguments(Oid table, List* arguments);
List* to_arguments(const Definition& definition);
// The same as pg_trigger stores them: a bytea.
Definition from_bytes(Oid table, Datum bytes);
Datum to_bytes(const Definition& definition);

// Between a list of C strings and text[].
Datum text_array(List* strings);
List* strings_in(Datum array);

}  // namespace outbox::capture
