// Remembers the metrics of one database for an hour, so that who opens the page after an alert sees what happened.
#pragma once

#include <chrono>
#include <deque>
#include <map>
#include <mutex>
#include <string>
#include <thread>

#include "session.hpp"

namespace outbox::console {

// Samples in a thread of its own from construction to destruction, so a database that hangs delays no other.
class History {
 public:
  // The session must outlive the history. The label names the database if the first sample fails.
  History(Session& session, std::string label);

  // A JSON array, oldest first. Any thread may call it, and it never waits for the database.
  // It has the samples of the whole database, or for a topic pairs of a time and the count of published messages. For
  // "subscription NAME", a sample is a time, the count of consumed records, the lag, and the records in the inbox.
  std::string json(const std::string& topic);

 private:
  using Clock = std::chrono::steady_clock;

  struct Sample {
    Clock::time_point taken;
    std::string json;
  };

  void keep_sampling(const std::stop_token& stop);
  void take_sample();
  void forget_old_samples();

  Session& session_;
  std::string label_;
  std::mutex mutex_;                                   // guards samples_
  std::map<std::string, std::deque<Sample>> samples_;  // by topic; the empty name is the whole database
  std::jthread thread_;                                // the last member, because the thread uses the others
};

}  // namespace outbox::console
