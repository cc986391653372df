// The findings of outbox.check_kafka() so far. Plain values: no header of the server or of librdkafka.
#pragma once

#include <chrono>
#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

namespace outbox::check {

// How long a step waits for an answer. Only a fault takes that long, so it is generous to a busy machine.
constexpr std::chrono::seconds step_timeout{10};

// One row of the result. Texts of librdkafka or Kafka are scrubbed of secrets before they get here.
struct Finding {
  std::string step;
  std::string subject;
  std::optional<bool> ok;  // nullopt: it cannot be known
  std::string seen;
  std::string advice{};
};

// Owner: the process of the check. Thread: its main thread.
struct Report {
  // Whoever waits calls this often. It throws when nobody wants the report any longer.
  std::function<void()> throw_if_ended;
  std::vector<Finding> findings{};

  void add(Finding finding) { findings.push_back(std::move(finding)); }
};

inline std::string no_answer_within(std::chrono::seconds timeout) {
  return "no answer within " + std::to_string(timeout.count()) + " s";
}

}  // namespace outbox::check
