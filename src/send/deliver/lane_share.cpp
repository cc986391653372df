#include "send/deliver/lane_share.hpp"

#include <algorithm>

#include "base/pg/error.hpp"
#include "send/claim/claim.hpp"

namespace outbox::deliver {

namespace {

bool is_there(shared::Database* database, int worker) {
  return pg_atomic_read_u32(&shared::worker_at(database, worker)->pid) != 0;
}

}  // namespace

// The first workers have one more where the lanes cannot be shared out evenly.
std::size_t LaneShare::fair_share() const {
  std::size_t workers = 0;
  std::size_t before = 0;
  for (int i = 0; i < shared::workers_each(); i++) {
    if (i != place_.process && !is_there(place_.database, i)) continue;
    workers++;
    if (i < place_.process) before++;
  }
  return wanted_.size() / workers + (before < wanted_.size() % workers ? 1 : 0);
}

bool LaneShare::is_outdated() const { return pg_atomic_read_u32(&place_.database->workers_changed) != workers_seen_; }

bool LaneShare::is_incomplete() const {
  const auto is_free = [this](std::int32_t lane) {
    return pg_atomic_read_u32(&shared::lane_at(place_.database, lane)->worker_pid) == 0;
  };
  return lanes_.size() < share_ && std::ranges::any_of(wanted_, is_free);
}

// Since outbox.max_lanes was lowered there is no shared memory for some: nobody can publish these, and that is to be said.
void LaneShare::leave_out_of_reach() {
  const std::int32_t most = shared::get()->lanes_each;
  out_of_reach_.clear();
  if (wanted_.empty() || wanted_.back() < most) return;
  out_of_reach_ = "lane " + std::to_string(wanted_.back()) + " is in use and outbox.max_lanes is " +
                  std::to_string(most) + ": raise it and restart the server";
  std::erase_if(wanted_, [most](std::int32_t lane) { return lane >= most; });
}

void LaneShare::share_out(const LogView& log) {
  workers_seen_ = pg_atomic_read_u32(&place_.database->workers_changed);
  if (log.leaves().empty()) return;
  Snapshot snapshot = pg::call([] { return RegisterSnapshot(GetLatestSnapshot()); });
  in_use_ = message::read_lanes_in_use(snapshot);
  wanted_.clear();
  for (const message::ServerLane& used : in_use_) wanted_.push_back(used.lane);
  leave_out_of_reach();
  of_layout_ = message::read_lanes(log.group().layout, snapshot);
  pg::call([snapshot] { UnregisterSnapshot(snapshot); });

  share_ = fair_share();
  std::size_t kept = 0;
  for (const auto& lane : lanes_) {
    lane->leaving = !std::ranges::binary_search(wanted_, lane->number) || kept == share_;
    if (!lane->leaving) kept++;
  }
  if (kept < share_) claim(share_ - kept, log);
}

void LaneShare::claim(std::size_t most, const LogView& log) {
  claiming_ = true;
  const std::vector<int32> claimed = claim::claim_lanes(wanted_, most);
  if (claimed.empty()) {
    claiming_ = false;
    return;
  }
  // A cursor of a lane that was just claimed: read after the claim, with a snapshot that shows what its last owner wrote.
  struct Read {
    Snapshot snapshot;
    log::Segments rows;
  };
  const Read read = pg::call([] {
    Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
    return Read{snapshot, log::read_all(snapshot)};
  });
  for (const int32 number : claimed) {
    shared::Lane* counters = shared::lane_at(place_.database, number);
    shared::use_lane(place_.database, number);
    const message::Route& route = *std::ranges::find(in_use_, number, &message::ServerLane::lane);
    shared::begin_lane(counters, route.server.c_str());
    lanes_.push_back(std::make_unique<Lane>(number, route,
                                            message::read_cursor(read.rows, log.group(), number, read.snapshot),
                                            place_.database, static_cast<std::uint32_t>(place_.process) + 1, dead_));
  }
  pg::call([&read] { UnregisterSnapshot(read.snapshot); });
  claiming_ = false;
}

void LaneShare::give_up_left() {
  std::vector<std::int32_t> left;
  for (const auto& lane : lanes_)
    if (lane->left()) left.push_back(lane->number);
  if (left.empty()) return;
  // First what we say of them in shared memory, where the next owner will say who it is.
  std::erase_if(lanes_, [](const auto& lane) { return lane->left(); });
  for (const std::int32_t lane : left) claim::release_lane(lane);
  shared::share_lanes_anew(place_.database);
}

// The others must hear of it: they have looked in vain for the lanes that we still had.
void LaneShare::let_go() {
  const bool had_any = !lanes_.empty() || claiming_;
  lanes_.clear();  // first what we say of them in shared memory, where the next owner will say who it is
  claim::release_lanes();
  claiming_ = false;
  borrowed_.clear();
  if (had_any) shared::share_lanes_anew(place_.database);
}

bool LaneShare::borrow(std::int32_t lane) {
  if (find(lane) || std::ranges::find(borrowed_, lane) != borrowed_.end()) return true;
  claiming_ = true;
  const bool claimed = !claim::claim_lanes({lane}, 1).empty();
  claiming_ = false;
  if (claimed) borrowed_.push_back(lane);
  return claimed;
}

void LaneShare::give_back_borrowed() {
  for (const std::int32_t lane : borrowed_) claim::release_lane(lane);
  borrowed_.clear();
}

Lane* LaneShare::find(std::int32_t number) const {
  for (const auto& lane : lanes_)
    if (lane->number == number) return lane.get();
  return nullptr;
}

bool LaneShare::is_of_layout(const Lane& lane) const {
  return std::ranges::find(of_layout_, lane.number) != of_layout_.end();
}

}  // namespace outbox::deliver
