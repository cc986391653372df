// Which of a database's consumer processes runs which reader. Each process works that out for itself, from shared memory. While they
// disagree nothing happens twice: a batch locks its subscription, and leaves out what lies before the stored positions.
#pragma once

#include <string>
#include <vector>

#include "base/process/job.hpp"
#include "receive/fetch/reader.hpp"

namespace outbox::consume {

// The processes that work just now. A value. C++ code.
class Crew {
 public:
  Crew() = default;
  explicit Crew(const process::Place& self);

  // `all`: in the same order in each process.
  [[nodiscard]] std::vector<Definition> share_of(const std::vector<Definition>& all) const;
  bool operator==(const Crew&) const = default;

 private:
  struct Member {
    int process;
    std::string long_call;  // the subscription that it is stuck in; empty: none
    bool operator==(const Member&) const = default;
  };
  int self_ = 0;
  std::vector<Member> members_;
};

}  // namespace outbox::consume
