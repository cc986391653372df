// The one way to start a thread. Two things in a thread would restart the whole server: a signal handler of PostgreSQL that runs
// there, and an exception that leaves it. So the thread has all signals blocked, and its exception is kept for the owner.
#pragma once

#include <pthread.h>
#include <unistd.h>

#include <chrono>
#include <cstdlib>
#include <future>
#include <thread>
#include <utility>

#include "base/net/handles.hpp"

namespace outbox::net {

// For a process that may end while a thread is in a library. exit() would run OpenSSL's handlers, which free what that thread
// uses, and the crash would restart the server. Handlers run in reverse order, and PostgreSQL has cleaned up before it calls exit().
inline void skip_exit_handlers() {
  [[maybe_unused]] static const int is_registered = on_exit([](int code, void*) { _exit(code); }, nullptr);
}

// Owner: one thread, which is not the task's. The destructor and an assignment wait for the work, so its owner tells it to stop first.
template <class Result = void>
class Task {
 public:
  Task() = default;
  // `work` must not call the server. A byte is written to `wake_fd` when it has ended. Throws if the system has no thread for us.
  template <class Work>
  explicit Task(Work work, int wake_fd = -1) {
    std::packaged_task<Result()> task(std::move(work));
    result_ = task.get_future();
    const SignalsBlocked no_signals;
    thread_ = std::jthread([task = std::move(task), wake_fd]() mutable {
      task();
      if (wake_fd >= 0) [[maybe_unused]]
        const auto written = ::write(wake_fd, "t", 1);
    });
  }

  // True from the start until take().
  [[nodiscard]] bool is_started() const { return result_.valid(); }
  [[nodiscard]] bool has_ended(std::chrono::milliseconds wait = {}) const {
    return is_started() && result_.wait_for(wait) == std::future_status::ready;
  }
  // Returns the result of the work, or throws its exception.
  Result take() { return result_.get(); }
  // The destructor will not wait. This is for a call that nothing ends early, in work that refers to nothing of its owner.
  void detach() { thread_.detach(); }
  // As detach(), for work that nobody needs any more. It gets only the CPU time that others leave.
  void abandon() {
    skip_exit_handlers();
    const sched_param none{};
    (void)pthread_setschedparam(thread_.native_handle(), SCHED_IDLE, &none);
    detach();
  }

 private:
  std::future<Result> result_;
  std::jthread thread_;
};

}  // namespace outbox::net
