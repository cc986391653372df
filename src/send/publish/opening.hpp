// Whether the records of a topic may be sent.
//
//             a record              the topic exists
//   unknown ───────────► looking_up ────────────────► open
//                          ▲  │  ▲                     │ an error of the topic, or its partitions or its policy have changed
//     a record that is     │  │  └───── draining ◄─────┘
//     tried again          │  ▼            │
//                        refusing ◄────────┘  the error has lasted for half a second
//
// Topic::refusing stays set while a record is tried again, so other records are still given back. It ends only in poll(): the caller
// has every record that was given back before it submits the next one of that key.
#pragma once

#include <string_view>
#include <vector>

#include "base/kafka/log.hpp"
#include "send/publish/creator.hpp"
#include "send/publish/send.hpp"

namespace outbox::publish {

// Owner: the publisher, as long as it lives.
class Opening {
 public:
  Opening(const Settings& settings, const kafka::Scrubber& scrub, Producers& producers, Creator& creator,
          Topics& topics, Records& records, Sender& sender)
      : settings_(settings),
        scrub_(scrub),
        producers_(producers),
        creator_(creator),
        topics_(topics),
        records_(records),
        sender_(sender) {}

  // Takes a record of a topic that is not open, or is refusing.
  void admit(SlotId id);
  // The topic opens again when nothing of it is in flight.
  void reopen(Topic& topic);
  // See Publisher::watch().
  void watch(Topic& topic, rd_kafka_resp_err_t error, Clock::time_point now);
  // See Publisher::inspect().
  void inspect(Topic& topic);

  void on_answer(const Answer& answer, Clock::time_point now);
  // Tends the topics that are due, and asks for those that need a lookup.
  void tend_due(Clock::time_point now);
  // Asks for the partitions of all open topics, and forgets trouble that no parked record waits for.
  void refresh(Clock::time_point now);

 private:
  void tend(Topic& topic, Clock::time_point now);
  void ask(Topic& topic, bool routine, Clock::time_point now);
  void inspect_if_due(Topic& topic, Clock::time_point now);
  void on_inspected(Topic& topic, const Answer& answer, Clock::time_point now);
  void on_drained(Topic& topic, Clock::time_point now);
  void judge_unplaced(Topic& topic, const Answer& answer, Clock::time_point now);
  void on_found(Topic& topic, const TopicMetadata& metadata);
  void on_missing(Topic& topic, rd_kafka_resp_err_t error, bool is_coming, Clock::time_point now);
  void open(Topic& topic, const TopicMetadata& metadata, bool was_missing);
  void begin_refusing(Topic& topic, rd_kafka_resp_err_t error, bool found_by_lookup, Clock::time_point now);

  const Settings& settings_;
  const kafka::Scrubber& scrub_;
  Producers& producers_;
  Creator& creator_;
  Topics& topics_;
  Records& records_;
  Sender& sender_;
  std::vector<Question> questions_;  // asked together at the end of tend_due()
  Clock::time_point next_warning_{};
};

}  // namespace outbox::publish
