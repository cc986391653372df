#include <algorithm>

#include "base/pg/sql.hpp"
#include "base/process/transaction.hpp"
#include "operate/maintain/maintenance.hpp"

namespace outbox::maintain {

using namespace std::chrono_literals;

Clock::time_point AckWalk::turn() {
  static pg::Statement walk{"SELECT outbox._look_for_late_acks()"};
  if (!is_needed_) return never;
  const auto began = Clock::now();
  if (began < next_) return next_;
  next_ = began + 10s;  // after an error
  const process::Transaction transaction(true);
  const bool has_more = pg::call([] { return walk()[0].boolean(1); });
  transaction.commit();
  const Clock::duration took = Clock::now() - began;
  return next_ = Clock::now() + (has_more ? took : std::clamp<Clock::duration>(5 * took, 1s, 10s));
}

}  // namespace outbox::maintain
