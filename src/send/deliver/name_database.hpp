// Writes this database into the options of its foreign servers, so that a copy does not publish to them.
#pragma once

namespace outbox::deliver {

// Server code. This database publishes, so from now on its servers say that they are its own: a copy can tell then that they are not.
// Waits for nobody; what somebody is changing just now is left for the next time.
void name_database();

}  // namespace outbox::deliver
