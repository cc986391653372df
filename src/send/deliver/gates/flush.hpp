// Nothing is published before the WAL of its transaction is flushed, also with synchronous_commit = off. C++ code.
#pragma once

#include "send/claim/batch.hpp"

namespace outbox::deliver {

// Flushes the commits of the batch's messages where they are not flushed yet. Returns a WAL position behind all of them.
std::uint64_t flush_commits_of(const claim::Batch& batch);

}  // namespace outbox::deliver
