// Runs the next of the tasks that tasks.sql has planned, and stores how it has ended. C++ code, outside of transactions.
#pragma once

#include "shared/shared.hpp"

namespace outbox::follow {

// False if no task is due. The error of a task is stored with it, and is not raised. `slot` shows the work meanwhile.
bool run_next_task(shared::Worker* slot);

}  // namespace outbox::follow
