#include "consume/subscription.hpp"

#include "consume/batch.hpp"
#include "process/transaction.hpp"

namespace outbox::consume {

using namespace std::chrono_literals;

kafka::Times Subscription::question() {
  static pg::Statement select{
      "SELECT q.partition, q.time_ms, to_json(q) FROM outbox._question q WHERE q.subscription = $1"};
  kafka::Times times;
  std::string asked;
  for (const pg::Row& row : pg::call([this] { return select(definition.name.c_str()); })) {
    times[row.int4(1)] = row.int8(2);
    asked.append(asked.empty() ? "" : ",").append(pg::call([&row] { return row.bytes(3); }));
  }
  asked_ = '[' + asked + ']';
  return times;
}

void Subscription::note(const std::string& offsets, const kafka::Health& health) {
  static pg::Statement note{
      "SELECT checked, ask_again FROM outbox._note_offsets($1::uuid, $2::jsonb, $3::jsonb, $4, $5)"};
  const pg::Row noted = pg::call([&] {
    return note(definition.version.c_str(), asked_.c_str(), offsets.c_str(), name_of(health.code),
                health.reason.c_str())[0];
  });
  if (noted.boolean(1)) start_at_ = {};
  if (noted.boolean(2)) ask_soon();
}

void Subscription::work() {
  if (start_at_ <= Clock::now()) start_partitions();
  fetch();
  if (records_.empty() || batch_at_ > Clock::now()) return;
  const Batch::Outcome outcome = Batch(definition, records_, std::exchange(most_, largest_batch)).run();
  switch (outcome.end) {
    case Batch::End::committed:
      records_.erase(records_.begin(), records_.begin() + static_cast<std::ptrdiff_t>(outcome.count));
      break;
    case Batch::End::failed:
      most_ = outcome.count;
      break;
    case Batch::End::waits:
      stop_partition(records_.front().partition);
      start_at_ = {};
      break;
    case Batch::End::locked:
      batch_at_ = Clock::now() + 100ms;
      break;
  }
  fetch();  // librdkafka wakes us only for a queue that was empty
}

Clock::time_point Subscription::next_work() const {
  return records_.empty() ? start_at_ : std::min(start_at_, batch_at_);
}

void Subscription::fetch() {
  constexpr std::size_t most_bytes = 8'000'000;
  const auto bytes_of = [](const kafka::Fetched& record) { return record.payload.value_or("").size(); };
  std::size_t bytes = 0;
  for (const kafka::Fetched& record : records_) bytes += bytes_of(record);
  while (records_.size() < largest_batch && bytes < most_bytes) {
    std::optional<kafka::Fetched> record = client().take();
    if (!record) return;
    bytes += bytes_of(records_.emplace_back(std::move(*record)));
  }
}

void Subscription::start_partitions() {
  static pg::Statement select{
      "SELECT f.partition, f.next, f.wait_ms FROM outbox._to_fetch f WHERE f.version = $1::uuid"};
  const process::Transaction transaction(true);
  const pg::Result rows = pg::call([this] { return select(definition.version.c_str()); });
  start_at_ = Clock::time_point::max();
  for (const pg::Row& row : rows) {
    const std::chrono::milliseconds wait{row.int8(3)};
    if (wait > 0ms)
      start_at_ = std::min(start_at_, Clock::now() + wait);
    else
      client().start(row.int4(1), row.int8(2));
  }
  transaction.commit();
}

// The records behind one that failed are fetched again: kept here, they would fill the memory that other partitions need.
void Subscription::stop_partition(std::int32_t partition) {
  client().stop(partition);
  std::erase_if(records_, [partition](const kafka::Fetched& record) { return record.partition == partition; });
}

}  // namespace outbox::consume
