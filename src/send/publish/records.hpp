// The records that were submitted and have no outcome yet, and the outcomes that the caller has not fetched.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>
#include <vector>

#include "base/kafka/log.hpp"
#include "send/publish/limits.hpp"
#include "send/publish/publisher.hpp"
#include "send/publish/slots.hpp"
#include "send/publish/topic.hpp"

namespace outbox::publish {

// Counts where records are, and decides what an outcome means for later records of its key. Owner: the publisher.
class Records {
 public:
  Records(Topics& topics, const kafka::Scrubber& scrub) : topics_(topics), scrub_(scrub) {}

  SlotId take(const Record& record, Topic& topic) {
    newest_ticket_ = record.ticket;
    ++topic.records;
    return slots_.take(record, &topic);
  }
  Slot& operator[](SlotId id) { return slots_[id]; }
  template <class F>
  void for_each_in_flight(F&& f) {
    for (SlotId id = 0; id < slots_.size(); ++id)
      if (slots_[id].where == Slot::Where::in_flight) f(id, slots_[id]);
  }
  [[nodiscard]] std::size_t without_outcome() const { return slots_.used(); }
  [[nodiscard]] std::size_t outstanding() const { return slots_.used() + outcomes_.size(); }
  [[nodiscard]] std::size_t in_flight(std::span<const Route> routes = all_routes) const;

  // In a strict topic. False: an earlier record of its key has no outcome yet, and this one waits behind it.
  bool owns_key(SlotId id, std::string_view key) { return slots_[id].topic->keys.strict.enter(key, id, slots_); }
  // librdkafka has the record, by the route of its partition.
  void sent(Slot& slot);
  void reported(Slot& slot);
  // The record was not acknowledged. Its partition sends nothing more until all in flight is reported.
  void failed(SlotId id);
  // Failed records go to the front of the queue again.
  void requeue(Partition& partition);
  // All records of the topic that are not in flight go back to Topic::waiting.
  void collect(Topic& topic);

  // The outcomes.
  void finish(SlotId id, Outcome&& outcome);
  void refuse(SlotId id, const Refusal& refusal);
  void put_behind(SlotId id);
  void give_back(SlotId id, Trouble& trouble, bool untried);
  void give_back_queue(Partition& partition, Trouble& trouble);

  [[nodiscard]] bool has_outcomes() const { return !outcomes_.empty(); }
  void hand_over(std::vector<Outcome>& outcomes);
  void give_back_memory();

 private:
  void block_key(Topic& topic, const Record& record);
  void leave_key(SlotId id);
  void forget_blocked_keys();

  Topics& topics_;
  const kafka::Scrubber& scrub_;
  Slots slots_;
  ByRoute<std::size_t> in_flight_;
  std::uint64_t sends_ = 0;
  std::uint64_t newest_ticket_ = 0;  // that was submitted
  std::vector<Topic*> blocking_;     // topics with blocked keys
  std::vector<Outcome> outcomes_;
};

}  // namespace outbox::publish
