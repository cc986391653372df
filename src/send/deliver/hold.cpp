// Makes a pause hold: from here on none of its messages is sent, and every one that Kafka may have is known as doubtful.
//
// To stop reading is not enough, since librdkafka goes on with what it has, for as long as Kafka is away. It cannot purge
// one topic either. So a producer that has a paused message is replaced, without waiting for Kafka. What it had is handed
// over again: it passes the check after a crash, and is then parked, or waits in memory if the whole database is paused.
#include <algorithm>

#include "send/deliver/worker.hpp"

namespace outbox::deliver {

using Fate = claim::Origin::Fate;

bool Worker::is_paused(std::string_view topic) const { return !situation_.may_publish() || pauses_.has(topic); }

bool Worker::is_sending_paused(const Connection& connection) const {
  return std::ranges::any_of(in_flight_.batches(), [&](const auto& batch) {
    const Lane* lane = lanes_.find(batch->lane);
    if (!lane || lane->route != connection.route) return false;
    for (std::size_t place = 0; place < batch->submitted; place++) {
      const std::size_t index = batch->index_of(batch->first_ticket + place);
      if (batch->origins[index].fate == Fate::open && is_paused(batch->records[index].topic)) return true;
    }
    return false;
  });
}

// A cursor cannot pass a message without an outcome, so those behind it look pending and can be withdrawn, although Kafka
// has answered. One that it has acknowledged is doubtful. One that it has refused is parked, since its dead letter would
// later overwrite that of the withdrawal.
void Worker::prepare_unpassed() {
  for (const auto& batch : in_flight_.batches()) {
    Lane* lane = lanes_.find(batch->lane);
    if (batch->again || !lane) continue;
    for (std::size_t i = batch->passed; i < batch->records.size(); i++) {
      const claim::Origin& origin = batch->origins[i];
      if (!is_paused(batch->records[i].topic)) continue;
      if (origin.fate == Fate::published) shared::note_doubt(place_.database, origin.id);
      if (origin.fate == Fate::dead) lane->park_refused(*batch, i);
    }
  }
}

// `request`: Database::requested_hold before the pauses were read.
void Worker::hold(std::uint64_t request) {
  if (pauses_.any() || !situation_.may_publish()) {
    std::vector<Connection*> concerned;
    for (const auto& connection : servers_)
      if (connection->publisher && is_sending_paused(*connection)) concerned.push_back(connection.get());
    if (!concerned.empty()) replace_publishers(concerned);
    prepare_unpassed();
    write_progress(true);
  }
  for (const auto& lane : lanes_)
    lane->parking().set_pauses([this](std::string_view topic) { return pauses_.has(topic); });
  pg_atomic_write_u64(&place_.slot->newest_pause, static_cast<std::uint64_t>(pauses_.newest()));
  if (pg_atomic_exchange_u64(&place_.slot->completed_hold, request) != request)
    ConditionVariableBroadcast(&place_.database->moved);
}

bool Worker::is_asked_to_hold() const {
  return pg_atomic_read_u64(&place_.database->requested_hold) != pg_atomic_read_u64(&place_.slot->completed_hold);
}

}  // namespace outbox::deliver
