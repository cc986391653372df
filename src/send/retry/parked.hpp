// Reads what is parked, for the worker that has the lane. C++ code, in a transaction.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <span>
#include <string_view>
#include <vector>

#include "base/pg/postgres.hpp"
#include "send/claim/batch.hpp"
#include "send/retry/round.hpp"

namespace outbox::retry {

// The refusing topics of a lane. A time that no back-off of ours can have set (a clock was set back) is due.
std::vector<Due> read_schedule(int32 lane);

// `ids`: of the dead letter, where it is one.
using KeySink = std::function<void(std::string_view topic, std::optional<std::string_view> key, LetterIds ids)>;
// Of the parked messages of a lane that have one of these topics, or without `topics` of all.
void read_keys(int32 lane, std::span<const std::string> topics, const KeySink& take);
// Of the dead letters that block their key, of all lanes.
void read_dead_keys(const KeySink& take);

// The next parked messages of a topic behind `place`, at most `most`, without those that wait behind a dead letter. The
// budget may end it sooner.
Fed feed(int32 lane, std::string_view topic, std::int64_t place, std::size_t most, const claim::Budget& budget,
         claim::Batch& batch);

// False: somebody else has locked the topic's row, so an attempt must wait.
bool lock_topic(int32 lane, std::string_view topic);

}  // namespace outbox::retry
