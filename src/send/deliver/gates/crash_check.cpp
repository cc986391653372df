#include "send/deliver/gates/crash_check.hpp"

#include <functional>

namespace outbox::deliver {

namespace {

// Values of shared::Lane::check_before that are no xid.
constexpr std::uint64_t never_claimed = 0;
constexpr std::uint64_t nothing_to_check = 1;
constexpr std::uint64_t in_use = UINT64_MAX;

// How the server has ended before its start is not known, so all that is older than the start is checked.
std::uint64_t take_threshold(shared::Lane* counters) {
  const std::uint64_t left = pg_atomic_exchange_u64(&counters->check_before, in_use);
  if (left == never_claimed) return pg_atomic_read_u64(&shared::get()->first_xid);
  return left == in_use ? U64FromFullTransactionId(ReadNextFullTransactionId()) : left;
}

}  // namespace

CrashCheck::CrashCheck(shared::Lane* counters)
    : counters_(counters),
      before_xid_(take_threshold(counters)),
      acknowledged_before_(pg_atomic_exchange_u64(&counters->unwritten, 0)) {}

void CrashCheck::release_cleanly() const { pg_atomic_write_u64(&counters_->check_before, before_xid_); }

const Tail::Record* CrashCheck::find(const publish::Record& message, const claim::Origin& origin, const Tail* tail) {
  constexpr std::size_t most_in_flight = 300'000;  // see in_flight.cpp
  const Tail::Record* found = tail != nullptr ? keep_order(message, tail->find(message, origin.message_id)) : nullptr;
  if (acknowledged_before_ > 0) {
    --acknowledged_before_;
    if (found == nullptr) pg_atomic_fetch_add_u64(&counters_->repeated, 1);
  }
  not_found_in_a_row_ = found != nullptr ? 0 : not_found_in_a_row_ + 1;
  if (not_found_in_a_row_ > most_in_flight) end();
  return found;
}

// The last record of a key must be its newest message. So once a message of a key has to be sent, or stands before an earlier one, all
// later ones of that key are sent. Offsets are comparable only where a key's messages get their partition in the same way.
const Tail::Record* CrashCheck::keep_order(const publish::Record& message, const Tail::Record* found) {
  if (!message.key || !message.partition_among(1)) return found;
  const std::int64_t way = message.partition >= 0 ? message.partition : -1 - static_cast<int>(message.partitioner);
  const std::uint64_t place = std::hash<std::string_view>{}(message.topic) + static_cast<std::uint64_t>(way);
  const std::uint64_t hash = message::hash_of_key(*message.key, place);
  std::int64_t& last = last_offsets_.try_emplace(hash, -1).first->second;
  const bool is_next = found != nullptr && found->offset > last;
  last = is_next ? found->offset : INT64_MAX;
  return is_next ? found : nullptr;
}

void CrashCheck::begin_anew() {
  end();
  before_xid_ = U64FromFullTransactionId(ReadNextFullTransactionId());
  claimed_at_ = kafka::Clock::now();
  not_found_in_a_row_ = 0;
}

void CrashCheck::end() {
  before_xid_ = nothing_to_check;
  last_offsets_ = std::unordered_map<std::uint64_t, std::int64_t>();
}

}  // namespace outbox::deliver
