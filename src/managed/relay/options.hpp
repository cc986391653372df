// How a source is reached, from its foreign server and user mapping. C++ code, in a transaction.
#pragma once

#include <optional>

#include "managed/relay/link.hpp"

namespace outbox::relay {

// nullopt: the source has no foreign server.
std::optional<Options> read_options(const char* name);

}  // namespace outbox::relay
