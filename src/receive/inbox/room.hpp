// How much room the inbox of a subscription has, and when to count it again. No server calls.
//
// Programs finish records without telling anybody, since a common counter would make them wait for each other. So the process counts the
// records now and then, and in between subtracts what it has stored. It may underestimate the room, and never overestimates it.
#pragma once

#include <utility>

#include "receive/fetch/reader.hpp"

namespace outbox::consume {

class Room {
 public:
  struct Count {
    bool is_empty = false;
    std::int64_t records = 0;  // that still fit
    std::int64_t bytes = 0;
    Clock::duration took{};
    Clock::duration
        cost{};  // The CPU time, if it is known. Unlike `took`, it does not grow with the load of the machine.
  };

  // How many records a batch may store.
  [[nodiscard]] std::size_t records() const { return last_.bytes > 0 ? std::max<std::int64_t>(last_.records, 0) : 0; }
  [[nodiscard]] bool is_enough_for(std::size_t records, std::size_t bytes) const {
    return std::cmp_less_equal(records, last_.records) && std::cmp_less_equal(bytes, last_.bytes);
  }
  [[nodiscard]] bool is_empty() const { return last_.is_empty; }
  [[nodiscard]] Clock::time_point count_at() const;

  void note_count(const Count& count);
  void note_stored(std::size_t records, std::size_t bytes);

 private:
  Count last_;
  Clock::time_point counted_at_{};
  Clock::time_point stored_at_{};
};

}  // namespace outbox::consume
