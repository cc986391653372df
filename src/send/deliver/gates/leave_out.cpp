// Messages that Kafka has from before an unclean end get their receipts here, and are not handed over. See crash_check.hpp.
#include <algorithm>
#include <bit>

#include "base/pg/error.hpp"
#include "send/claim/fetch.hpp"
#include "send/deliver/worker.hpp"
#include "settings.hpp"

namespace outbox::deliver {

namespace {

void tell_of_problem(Tails& tails) {
  const auto problem = tails.take_problem();
  if (!problem) return;
  const char* topic = problem->first.c_str();
  const char* why = problem->second.c_str();
  pg::call([=] {
    ereport(LOG, (errmsg("outbox cannot tell which messages of topic \"%s\" were sent before the worker's start: %s",
                         topic, why),
                  errdetail("After a crash or a failover some messages, also of other topics, may be sent twice."),
                  errhint("outbox.check_after_crash = off turns this check off.")));
  });
}

// A time that is not later than that of the message's record, whether the producer has given it or the broker has replaced it. The
// age of a given time is rounded up, so that an import of ever older events does not have the topic read again for each batch.
std::int64_t earliest_time(const claim::Batch& batch, std::size_t i) {
  const std::int64_t enqueued_ms = batch.origins[i].enqueued_at / 1000 + claim::postgres_epoch_ms;
  const std::int64_t age = enqueued_ms - batch.records[i].timestamp_ms;
  if (age <= 0) return enqueued_ms;
  return std::max<std::int64_t>(enqueued_ms - static_cast<std::int64_t>(std::bit_ceil<std::uint64_t>(age)), 0);
}

}  // namespace

// False: the batch waits for the tails of its topics.
bool Worker::leave_out_published(Connection& connection, claim::Batch& batch) {
  Lane* lane = lanes_.find(batch.lane);
  if (!lane) return true;
  CrashCheck& check = lane->crash_check();
  if (std::ranges::none_of(batch.origins, [&](const claim::Origin& origin) { return check.concerns(origin); }))
    return true;
  const bool checks = settings::check_after_crash;
  if (checks && !has_tails(connection, batch)) return false;
  for (std::size_t i = 0; i < batch.records.size(); i++) {
    const publish::Record& record = batch.records[i];
    if (!check.concerns(batch.origins[i]) || batch.origins[i].fate != claim::Origin::Fate::open) continue;
    const Tail* tail =
        checks ? connection.tails->find(record.topic, earliest_time(batch, i), check.claimed_at()) : nullptr;
    const Tail::Record* found = check.find(record, batch.origins[i], tail);
    if (!found) continue;
    lane->take(batch, {record.ticket, publish::Outcome::Kind::published, found->partition, found->offset, 0, 0, {}});
    place_.database->topics.add(record.topic, 1);
    outcomes_without_kafka_ = true;
  }
  return true;
}

// Asks for those that are lacking, and then also for those of the batches behind this one.
bool Worker::has_tails(Connection& connection, const claim::Batch& first) {
  if (!connection.tails) connection.tails = std::make_unique<Tails>(connection.configured->properties);
  Tails& tails = *connection.tails;
  connection.tails_used_at = Clock::now();
  connection.waits_for_tails = !tails.are_read();
  if (connection.waits_for_tails) return false;
  tell_of_problem(tails);
  Tails::Wanted wanted;
  for (const claim::Batch* batch : connection.waiting) {
    if (batch != &first && wanted.empty()) break;
    Lane* lane = lanes_.find(batch->lane);
    for (std::size_t i = 0; lane && i < batch->records.size(); i++) {
      const publish::Record& record = batch->records[i];
      const CrashCheck& check = lane->crash_check();
      const std::int64_t time_ms = earliest_time(*batch, i);
      if (!check.concerns(batch->origins[i]) || tails.find(record.topic, time_ms, check.claimed_at())) continue;
      std::int64_t& since_ms = wanted.try_emplace(std::string(record.topic), time_ms).first->second;
      since_ms = std::min(since_ms, time_ms);
    }
  }
  if (wanted.empty()) return true;
  tails.read(wanted);
  connection.waits_for_tails = true;
  return false;
}

// Parked messages from before the start come again and again, and must not make Kafka be read each time.
void Worker::forget_unused_tails(Connection& connection) {
  constexpr std::chrono::minutes unused{1};
  if (!connection.tails || !connection.waiting.empty() || Clock::now() - connection.tails_used_at < unused) return;
  connection.tails.reset();
  for (const auto& lane : lanes_)
    if (lane->route == connection.route && lane->crash_check().claimed_at() <= connection.tails_used_at)
      lane->crash_check().end();
}

}  // namespace outbox::deliver
