// Tells a mirror of the utility statements on its table that its batches would notice too late, or never. Server code.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::mirror {

// For the object access hook.
void note_truncate(Oid table);
void after_utility(::Node* statement);

}  // namespace outbox::mirror
