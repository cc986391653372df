// The SQL of 0.4 cannot compare shapes, so the review uses this check until the extension is updated. Server code.
#pragma once

#include "table/capture/ddl/watch.hpp"

namespace outbox::capture {

// It errs on the safe side: false only if the statement has at most dropped columns, or added new ones without values.
// `former_columns`: the names that records on the topic may still have.
bool may_have_changed_rows(const Before& before, Relation table, const Definition& now, List* former_columns);

}  // namespace outbox::capture
