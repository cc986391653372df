// Versions of the library and of the SQL script it works with.
#pragma once

namespace outbox {

inline constexpr const char* library_version = "1.2.0";
inline constexpr const char* sql_version = "1.2";
// Released before, oldest first. The library updates each of them, and until then works with the last one.
inline constexpr const char* earlier_sql_versions[] = {"0.1", "0.2", "0.3", "0.4", "0.5", "0.6",
                                                       "0.7", "0.8", "0.9", "1.0", "1.1"};

}  // namespace outbox
