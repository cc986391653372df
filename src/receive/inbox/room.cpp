#include "receive/inbox/room.hpp"

#include <algorithm>

namespace outbox::consume {

using namespace std::chrono_literals;

// An inbox that seems empty is counted too, because another process may have had the subscription for a moment. Beside an old snapshot
// a count also reads all finished records, so it is put off while there is room.
Clock::time_point Room::count_at() const {
  if (last_.is_empty) return counted_at_ + 30s;
  if (records() > largest_batch && last_.cost > 50ms)
    return counted_at_ + std::min<Clock::duration>(100 * last_.cost, 30s);
  const Clock::duration pause = records() > 0 ? 1s : std::clamp<Clock::duration>(counted_at_ - stored_at_, 2ms, 1s);
  return counted_at_ +
         std::clamp<Clock::duration>(20 * last_.took, pause, std::max<Clock::duration>(5s, 4 * last_.took));
}

void Room::note_count(const Count& count) {
  last_ = count;
  counted_at_ = Clock::now();
}

void Room::note_stored(std::size_t records, std::size_t bytes) {
  last_.records -= static_cast<std::int64_t>(records);
  last_.bytes -= static_cast<std::int64_t>(bytes);
  last_.is_empty = false;
  stored_at_ = Clock::now();
}

}  // namespace outbox::consume
