// The GRANTs of a dump name the signatures of its version, and a restore stops at one that is missing.
#pragma once

namespace outbox::launcher {

// Also where the library is not preloaded: CREATE EXTENSION loads it into the session that restores.
void define_grant_hook();

}  // namespace outbox::launcher
