// How clients say that they want to be called: the end of a pipe that poll(2) can wait for.
#pragma once

#include <fcntl.h>
#include <unistd.h>

#include <array>

#include "base/net/handles.hpp"

namespace outbox::net {

// Owner: whoever owns the clients. It outlives them: their threads write into it until they are destroyed.
class WakePipe {
 public:
  WakePipe() {
    std::array<int, 2> ends{-1, -1};
    if (::pipe2(ends.data(), O_NONBLOCK | O_CLOEXEC) != 0) return;
    read_ = FileDescriptor(ends[0]);
    write_ = FileDescriptor(ends[1]);
  }
  [[nodiscard]] int read_end() const { return read_.get(); }  // -1: there is no pipe
  [[nodiscard]] int write_end() const { return write_.get(); }
  void wake() const {
    // A full pipe is readable already.
    [[maybe_unused]] const auto written = ::write(write_.get(), "p", 1);
  }
  void drain() const {
    std::array<char, 256> bytes{};
    while (::read(read_.get(), bytes.data(), bytes.size()) == static_cast<ssize_t>(bytes.size())) {
    }
  }

 private:
  FileDescriptor read_;
  FileDescriptor write_;
};

}  // namespace outbox::net
