#include "managed/relay/saved_alerts.hpp"

#include "base/pg/sql.hpp"
#include "base/process/transaction.hpp"
#include "managed/relay/wire.hpp"

namespace outbox::relay {

bool SavedAlerts::have_been_inherited() {
  if (!std::exchange(inherits_, true)) save_soon();
  return has_asked_to_inherit_;
}

std::optional<Request> SavedAlerts::request() {
  const auto now = Clock::now();
  const std::chrono::milliseconds timeout(source_.timeout_ms);
  next_ = now + timeout / 4;
  has_asked_to_inherit_ = inherits_;
  const process::Transaction transaction(true);
  std::string changes(pg::call([this] {
    static pg::Statement select{"SELECT outbox._alerts_to_save($1::jsonb)::text"};
    return select(saved_.c_str())[0].bytes(1);
  }));
  transaction.commit();
  if (changes == "{}" && saved_ == "{}" && now < must_ask_at_) return std::nullopt;
  must_ask_at_ = now + 3 * timeout;
  return Request{"SELECT outbox._swap_alerts($1, $2, $3)", {{source_.relay}, {std::move(changes)}, flag(inherits_)}};
}

void SavedAlerts::take(const Answer& answer) {
  const std::string_view saved = Fields(answer, 0, 1).json().value_or("");
  if (saved == saved_) return;
  const process::Transaction transaction(true);
  pg::call([saved] { pg::sql("SELECT outbox._inherit_alerts($1::jsonb)", saved); });
  transaction.commit();
  saved_ = saved;
}

}  // namespace outbox::relay
