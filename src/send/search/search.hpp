// The custom scan of a segment; see README.md. Server code.
#pragma once

#include "base/pg/postgres.hpp"

namespace outbox::search {

void define_planner_hooks();

// For plan.cpp. custom_private has the conditions, and custom_exprs their values.
extern const CustomScanMethods scan_methods;

}  // namespace outbox::search
