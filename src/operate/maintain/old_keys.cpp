#include "base/pg/sql.hpp"
#include "base/process/transaction.hpp"
#include "operate/maintain/maintenance.hpp"

namespace outbox::maintain {

Clock::time_point OldKeys::turn() {
  if (next_ > Clock::now()) return next_;
  next_ = Clock::now() + std::chrono::minutes{1};
  const process::Transaction transaction(true);
  const bool more = pg::call([] { return pg::sql("SELECT outbox._forget_old_keys()")[0].boolean(1); });
  transaction.commit();
  if (more) next_ = Clock::now() + std::chrono::milliseconds{50};
  return next_;
}

}  // namespace outbox::maintain
