// Rows of the functions that show shared memory. Server code, after pg::begin_result_set().
#pragma once

#include "base/pg/sql.hpp"

namespace outbox::operate {

inline pg::Value number_or_null(int32 number) { return {INT4OID, Int32GetDatum(number), number == 0}; }
inline pg::Value time_or_null(TimestampTz time) { return {TIMESTAMPTZOID, TimestampTzGetDatum(time), time == 0}; }

// The SQL of the last release may take fewer columns.
template <std::size_t columns>
void add_row(FunctionCallInfo fcinfo, const pg::Value (&row)[columns]) {
  Datum values[columns];
  bool nulls[columns];
  for (std::size_t i = 0; i < columns; i++) {
    values[i] = row[i].datum;
    nulls[i] = row[i].null;
  }
  auto* result = reinterpret_cast<ReturnSetInfo*>(fcinfo->resultinfo);
  tuplestore_putvalues(result->setResult, result->setDesc, values, nulls);
}

}  // namespace outbox::operate
