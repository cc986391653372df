// The tasks of all sites run in the errand of this file, which also words their failures. C++ code, outside of transactions.
#pragma once

#include <functional>
#include <optional>
#include <string>

#include "base/pg/postgres.hpp"

namespace outbox::follow {

struct Failure {
  std::string sqlstate;
  std::string text;
};

// Takes the error in flight, and aborts its transaction.
Failure take_failure();

struct Outcome {
  bool is_done = false;
  std::optional<Failure> failure;
};

// The first three arguments are those of Errand::start(). `work` returns false if the task has more to do. Its error
// is not raised, but given to `store`.
void run_task(Oid role, Oid table, const std::string& check, const std::function<bool()>& work,
              const std::function<void(const Outcome&)>& store);

}  // namespace outbox::follow
