#include "send/deliver/gates/withdrawals.hpp"

#include <algorithm>
#include <vector>

#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "base/process/transaction.hpp"

namespace outbox::deliver {

using namespace std::chrono_literals;

void Withdrawals::reload(bool has_lanes, bool any_pause) {
  any_ = has_lanes && pg::call([] { return pg::has_row("_withdrawn"); });
  may_get_more_ = has_lanes && any_pause;
  checks_ = has_lanes && (checks_ || any_ || may_get_more_);
  for (const auto& batch : in_flight_.batches()) batch->is_checked = false;
  between_passes_ = shortest_rest;
  forget_at_ = std::min(forget_at_, Clock::now() + shortest_rest);
}

void Withdrawals::check_batches(bool& any_left_out) {
  if (!checks_) return;
  std::optional<process::Transaction> transaction;
  for (const auto& batch : in_flight_.batches()) {
    // Only a parked message is withdrawn without a row in outbox._withdrawn.
    if (!batch->is_checked && (any_ || batch->again)) {
      if (!transaction) transaction.emplace(true);
      any_left_out |= check(*batch);
    }
    batch->is_checked = true;
  }
  if (transaction) transaction->commit();
  checks_ = any_ || may_get_more_;
}

bool Withdrawals::check(claim::Batch& batch) {
  static pg::Statement select{"SELECT outbox._withdrawn_among($1, $2)"};
  Lane* lane = lanes_.find(batch.lane);
  std::vector<std::size_t> waiting;
  for (std::size_t place = batch.submitted; place < batch.records.size(); place++) {
    const std::size_t index = batch.index_of(batch.first_ticket + place);
    if (batch.origins[index].fate == claim::Origin::Fate::open) waiting.push_back(index);
  }
  if (!lane || waiting.empty()) return false;
  const auto id = [&batch](std::size_t index) { return batch.origins[index].id; };
  const pg::Result withdrawn = pg::call([&] { return select(pg::array(waiting, id), batch.again); });
  for (const pg::Row& row : withdrawn) lane->leave_out(batch, waiting[row.int4(1) - 1], claim::Origin::Fate::withdrawn);
  return withdrawn.count > 0;
}

std::optional<Withdrawals::Clock::time_point> Withdrawals::next() const {
  return any_ && is_first_worker_ ? std::optional(forget_at_) : std::nullopt;
}

void Withdrawals::forget_if_due() {
  const auto began = Clock::now();
  if (began < next().value_or(Clock::time_point::max())) return;
  const process::Transaction transaction(true);
  const pg::Row left = pg::call([this] {
    static pg::Statement forget{"SELECT after_id, any_deleted, any_left FROM outbox._forget_withdrawn($1)"};
    return forget(forgotten_up_to_)[0];
  });
  forgotten_up_to_ = left.int8(1);
  if (left.boolean(2)) between_passes_ = shortest_rest;
  const bool any_left = left.boolean(3);
  transaction.commit();
  any_ = any_left;
  // Other topics go on, so this takes at most a fifth of the time. A cursor may stand still for hours.
  forget_at_ = Clock::now() + (forgotten_up_to_ == 0 ? between_passes_ : 4 * (Clock::now() - began));
  if (forgotten_up_to_ == 0) between_passes_ = std::min<Clock::duration>(2 * between_passes_, 30s);
}

}  // namespace outbox::deliver
