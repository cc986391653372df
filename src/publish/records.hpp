// The records that were submitted and have no outcome yet, and the outcomes that the caller has not fetched.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <utility>
#include <vector>

#include "kafka/log.hpp"
#include "publish/limits.hpp"
#include "publish/publisher.hpp"
#include "publish/slots.hpp"
#include "publish/topic.hpp"

namespace outbox::publish {

// Decides what an outcome means for those behind it in the line of a key or a partition. Owner: the publisher, as long as it lives.
// It has many small methods, as it alone changes where a record is: one for each such step.
class Records {
 public:
  Records(Topics& topics, const kafka::Scrubber& scrub) : topics_(topics), scrub_(scrub) {}

  SlotId take(const Record& record, Topic& topic) {
    newest_ticket_ = record.ticket;
    return slots_.take(record, &topic);
  }
  // The caller keeps it.
  void untake(SlotId id);
  Slot& operator[](SlotId id) { return slots_[id]; }
  // Calls `f(id, slot)` for each record that librdkafka has.
  template <class F>
  void for_each_in_flight(F&& f) {
    for (SlotId id = 0; id < slots_.size(); ++id)
      if (slots_[id].where == Slot::Where::in_flight) f(id, slots_[id]);
  }
  [[nodiscard]] std::size_t without_outcome() const { return slots_.used(); }
  [[nodiscard]] std::size_t outstanding() const { return slots_.used() + ready_.size(); }
  [[nodiscard]] std::size_t in_flight() const { return in_flight_; }

  void keep_waiting(SlotId id);
  void set_aside(SlotId id);
  // With nothing of the topic on its way: the first record of each key goes next if it is doubted, and the others wait in front.
  void return_aside(Topic& topic);
  // In a strict topic. False: it stands in the line of its key now.
  bool owns_key(SlotId id);
  // librdkafka has it. True: it had nothing else.
  bool sent(SlotId id) {
    slots_[id].where = Slot::Where::in_flight;
    ++slots_[id].sends;
    ++slots_[id].topic->sent.in_flight;
    return in_flight_++ == 0;
  }
  void reported(SlotId id) {
    --slots_[id].topic->sent.in_flight;
    --in_flight_;
  }
  // The others of its partition may go.
  void first_reported(SlotId id, bool acknowledged);
  // It was not acknowledged: nothing more of its topic is sent until all of it is reported.
  void send_again(SlotId id);
  // Those that have failed stand in front again.
  void return_failed(Topic& topic);
  // Records that stand aside or in the lines of their keys join those that wait, in ticket order.
  void collect_waiting(Topic& topic);

  // By ticket.
  void sort(auto& ids) {
    std::ranges::sort(ids, {}, [this](SlotId id) { return slots_[id].record.ticket; });
  }

  void finish(SlotId id, Outcome&& outcome);
  void refuse(SlotId id, const Refusal& refusal);
  void put_behind(SlotId id);

  [[nodiscard]] bool has_outcomes() const { return !ready_.empty(); }
  void hand_over(std::vector<Outcome>& outcomes);
  void give_back_memory();

 private:
  void block_key(Topic& topic, const Record& record);
  void leave_key(SlotId id);
  void forget_blocked_keys();

  Topics& topics_;
  const kafka::Scrubber& scrub_;
  Slots slots_;
  std::size_t in_flight_ = 0;
  std::uint64_t newest_ticket_ = 0;  // that was submitted
  std::vector<Topic*> blocking_;     // that have blocked keys
  std::vector<Outcome> ready_;
};

}  // namespace outbox::publish
