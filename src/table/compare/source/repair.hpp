// Repairs the topic of a source's table, in steps that commit. C++ code.
//
// A repair only tells the source which keys differ. The source looks at each row again, under its lock, and stores an ordinary message. So
// neither a crash of either side nor another relay can put these messages out of order with the application's.
#pragma once

#include "table/compare/source/table.hpp"
#include "table/compare/unasked.hpp"

namespace outbox::compare {

// Gets the number of missing or stale rows and of extra keys, and tells whether they may be sent.
using Judge = std::function<bool(int64 wrong, int64 extra)>;

// Unless a person has called, it asks the judge, and deletes only keys whose last record has the origin of the source.
void repair(SourceTable& table, Occasion occasion, bool deletes, Judge judge = {});

}  // namespace outbox::compare
