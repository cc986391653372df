// Remembers which record a consumer process was calling a function for when it died. Such a death restarts the server, and the same
// record would do so again for ever (batch.sql has what follows).
//
// No transaction can note it, and shared memory is reset. So each place of a consumer has a small file that is mapped into memory: a
// mark costs no system call, and outlives the process. Every end that the process hears of clears it.
#pragma once

#include <string>

#include "base/kafka/fetcher.hpp"

namespace outbox::consume::crash_mark {

// Once, when the process starts. Without the file there is a warning, and nothing is remembered. Server code.
void open(int process);
// Has the mark of the process before this one noted, and clears it. C++ code, outside of transactions.
void note_last_crash();

void set(const std::string& version, const kafka::Record& record);
void set_for_compensation(const std::string& message_id);
void clear();

}  // namespace outbox::consume::crash_mark
