// When the schemas of a capture in format avro are registered. derived.sql does it. Server code.
//
// A migration may change a table in several steps, and holds its lock meanwhile. So a statement only makes the next version *due*. The
// registry is asked when a row needs that version, or else before the commit. No other transaction asks.
#pragma once

#include "table/capture/define/definition.hpp"

namespace outbox::capture {

// The names of the columns that the definition publishes, as text[].
Datum published_names(TupleDesc columns, const Definition& definition);

// For outbox.capture(). With `renews_key` it raises the registry's errors. Otherwise it passes as a migration does, so that a column
// can be excluded while the registry is away.
void derive_schemas(const Definition& definition, Datum published, bool renews_key);
// The derived schemas that an earlier capture has given to the topic end, unless this one uses them.
void end_unused_schemas(const Definition& definition);
// The capture has ended, or has moved to another topic.
void leave_schemas(const Definition& definition);

// A statement has changed the columns of the table.
void make_schema_due(const Definition& definition);
void register_if_due(Oid table);

}  // namespace outbox::capture
