// Waits for the latch, a file descriptor and a timeout. WaitLatchOrSocket() makes and closes an epoll set for each wait, which is five
// system calls; this set lasts. Owner: the loop in job.cpp. C++ code.
#pragma once

#include <cstdint>

#include "base/pg/error.hpp"

namespace outbox::process {

// The number of a closed descriptor is used again, and epoll forgets a closed descriptor without a word. So `generation` tells
// descriptors with the same number apart.
struct Descriptor {
  int fd = -1;  // -1: there is none
  std::uint64_t generation = 0;
  bool operator==(const Descriptor&) const = default;
};

class Waiter {
 public:
  // Resets the latch. Returns false if only the descriptor has ended the wait.
  bool wait(Descriptor readable, long timeout_ms) {
    return pg::call([&] {
      int events = 0;
      if (readable.fd < 0) {  // The server has a lasting set for this case.
        events = WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, timeout_ms, PG_WAIT_EXTENSION);
      } else {
        if (readable != watched_) watch(readable);
        WaitEvent event;
        events = WaitEventSetWait(set_, timeout_ms, &event, 1, PG_WAIT_EXTENSION) == 0 ? WL_TIMEOUT
                                                                                       : static_cast<int>(event.events);
      }
      if ((events & WL_LATCH_SET) != 0) ResetLatch(MyLatch);
      return (events & (WL_LATCH_SET | WL_TIMEOUT)) != 0;
    });
  }

 private:
  // Server code. An event cannot be taken out of a set, so the set is made anew.
  void watch(Descriptor readable) {
    watched_ = {};
    if (set_) FreeWaitEventSet(set_);
    set_ = nullptr;
    set_ = pg::create_lasting_wait_event_set(3);
    AddWaitEventToSet(set_, WL_LATCH_SET, PGINVALID_SOCKET, MyLatch, nullptr);
    AddWaitEventToSet(set_, WL_EXIT_ON_PM_DEATH, PGINVALID_SOCKET, nullptr, nullptr);
    AddWaitEventToSet(set_, WL_SOCKET_READABLE, readable.fd, nullptr, nullptr);
    watched_ = readable;
  }

  WaitEventSet* set_ = nullptr;  // It ends with the process.
  Descriptor watched_;
};

}  // namespace outbox::process
