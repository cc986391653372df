// The progress of a call that reads a topic. C++ code.
#pragma once

#include <chrono>
#include <cstdint>

#include "base/pg/error.hpp"

namespace outbox::readback {

// At most one notice in five seconds, and one at the end of each step.
class Notices {
 public:
  void tell(const char* what, std::int64_t count, std::int64_t of = -1, bool last = false) {
    const auto now = std::chrono::steady_clock::now();
    if (now < next_ && !last) return;
    next_ = now + interval;
    pg::call([=] {
      const char* total = of < 0 ? "" : psprintf(" of at most " INT64_FORMAT, of);
      ereport(NOTICE, (errmsg("read " INT64_FORMAT "%s %s", count, total, what)));
    });
  }

 private:
  static constexpr std::chrono::seconds interval{5};
  std::chrono::steady_clock::time_point next_ = std::chrono::steady_clock::now() + interval;
};

}  // namespace outbox::readback
