// The headers of a captured change. Server code.
#pragma once

#include "write/enqueue/message.hpp"

namespace outbox::capture {

enum class Operation : std::uint8_t { insert, update, remove, read };

// nullptr if this database names none.
const char* own_origin();

// `op`, the origin and those of the transaction. `json_nulls` may be nullptr.
enqueue::Field headers_of(Operation operation, const char* json_nulls = nullptr);

}  // namespace outbox::capture
