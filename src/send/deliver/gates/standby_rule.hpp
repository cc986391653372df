// Which WAL senders count as standbys, and for how long they are waited for, unless a setting names them. No server calls.
// managed/source/standbys.sql has the same rule for a source.
//
// A primary that is cut off from the network loses its standbys just as one of them is promoted. So the end of the last one
// is no permission to publish: that comes only after a grace period, in which a cluster manager has stopped such a primary.
// A standby that stays connected but keeps a message waiting gets the same time. It counts again once it has caught up.
#pragma once

#include <algorithm>
#include <span>

#include "base/shared/standby_memory.hpp"

namespace outbox::deliver::standby {

using Memory = shared::StandbyMemory;
using State = Memory::State;

constexpr std::chrono::seconds grace{30};
constexpr std::chrono::hours remembered{1};

// It streams physical WAL, and reports a replay position.
struct Sender {
  std::int32_t pid = 0;
  std::uint64_t flushed = 0;
};

struct Look {
  Memory::Clock::time_point now;
  std::span<const Sender> senders{};
  std::uint64_t segment_size = 1;
  std::uint64_t wal_end = 0;
  std::uint64_t overdue = 0;  // the position for which a message has waited for the grace period; 0: none has
};

struct Verdict {
  Memory memory;
  std::uint64_t flushed = 0;  // by the most advanced standby; 0: none is connected
};

// An archiver such as WAL-G reports the start of its open segment as all positions. A standby of an idle server can stand
// there too, so one that was known stays so.
constexpr Verdict find_standbys(const Memory& before, const Look& look) {
  Verdict found{before};
  found.memory.known = {};
  std::size_t count = 0;
  for (const Sender& sender : look.senders) {
    if (sender.flushed % look.segment_size == 0 && std::ranges::count(before.known, sender.pid) == 0) continue;
    found.flushed = std::max(found.flushed, sender.flushed);
    if (count < before.known.size()) found.memory.known[count++] = sender.pid;
  }
  return found;
}

// Under load a standby never has the very end of the WAL. So it is enough to reach, in good time, what was the end before.
constexpr bool catches_up(Memory& memory, const Look& look, std::uint64_t flushed) {
  if (flushed >= look.wal_end) return true;
  if (flushed < memory.target) return false;
  const bool is_in_time = memory.target != 0 && look.now - memory.target_set_at <= grace / 2;
  memory.target = look.wal_end;
  memory.target_set_at = look.now;
  return is_in_time;
}

// Before the first look, the state is `present` if the server had a standby before its start, and else `none`.
constexpr Verdict judge(const Memory& before, const Look& look) {
  Verdict verdict = find_standbys(before, look);
  Memory& memory = verdict.memory;
  const bool is_connected = verdict.flushed != 0;
  if (is_connected && (before.state != State::gone || catches_up(memory, look, verdict.flushed)))
    memory = {.state = State::present, .known = memory.known};
  else if (is_connected || before.state == State::present)
    memory.since = look.now;
  if (!is_connected && before.state == State::present) memory.state = State::awaited;

  const bool is_waited_for = memory.state == State::present || memory.state == State::awaited;
  if (is_waited_for && verdict.flushed < look.overdue)
    memory = {.state = State::gone, .since = look.now, .known = memory.known};
  if (memory.state == State::awaited && look.now - memory.since >= grace) memory.state = State::gone;
  if (memory.state == State::gone && look.now - memory.since >= remembered) memory = {State::none};
  return verdict;
}

}  // namespace outbox::deliver::standby
