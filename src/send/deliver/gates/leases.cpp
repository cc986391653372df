#include "send/deliver/gates/leases.hpp"

#include <algorithm>

namespace outbox::deliver {

namespace {

// Neighbours mostly have one source, whose name then has one address.
class Coverage {
 public:
  bool lacks(const claim::Origin& origin) {
    if (!origin.source || origin.fate != claim::Origin::Fate::open) return false;
    if (origin.source != source_) lease_ = shared::lease_of(source_ = origin.source);
    return !lease_ || origin.id < lease_->first_id;
  }
  [[nodiscard]] const std::optional<shared::Lease>& lease() const { return lease_; }

 private:
  const char* source_ = nullptr;
  std::optional<shared::Lease> lease_;
};

}  // namespace

bool Leases::leave_out_lapsed(Lane& lane, claim::Batch& batch) {
  bool any = false;
  Coverage coverage;
  const char* noted = nullptr;
  for (std::size_t i = 0; i < batch.origins.size(); i++) {
    const claim::Origin& origin = batch.origins[i];
    if (coverage.lacks(origin)) {
      lane.leave_out(batch, i, claim::Origin::Fate::lapsed);
      any = true;
    } else if (const auto& lease = coverage.lease();
               lease && origin.source && origin.source != noted && origin.fate == claim::Origin::Fate::open) {
      used_.try_emplace(noted = origin.source, *lease);
    }
  }
  return any;
}

std::set<std::int32_t> Leases::lost_in_flight(const InFlight& in_flight) {
  if (in_flight.empty()) used_.clear();
  bool any_lost = false;
  for (auto at = used_.begin(); at != used_.end();) {
    const std::optional<shared::Lease> now = shared::lease_of(at->first.c_str());
    any_lost |= !now || now->first_id != at->second.first_id;
    if (now) at->second = *now;
    at = now ? std::next(at) : used_.erase(at);
  }
  std::set<std::int32_t> lanes;
  if (!any_lost) return lanes;
  Coverage coverage;
  const auto has_lost = [&coverage](const claim::Origin& origin) { return coverage.lacks(origin); };
  for (const auto& batch : in_flight.batches())
    if (batch->cleared && std::ranges::any_of(batch->origins, has_lost)) lanes.insert(batch->lane);
  return lanes;
}

std::optional<shared::Lease::Clock::time_point> Leases::next() const {
  std::optional<shared::Lease::Clock::time_point> first;
  for (const auto& [source, lease] : used_) first = std::min(first.value_or(lease.until), lease.until);
  return first;
}

}  // namespace outbox::deliver
