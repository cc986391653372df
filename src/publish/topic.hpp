// The state of one topic: may its records be produced, which wait, and by which producer do they go.
//
//             submit             lookup: it exists                    limits known, or 5 s
//   unknown ─────────► looking_up ─────────────────► reading_limits ─────────────────────► open
//                        ▲  │  ▲                        ▲                                  │ a report that is not
//     a record to be     │  │  └──────── topic error ───┤◄────────── draining ◄────────────┘ an acknowledgement
//     tried again, or    │  ▼ still not after 0.5 s     └─ refused batch, or a record that a limit forbids
//     a look by itself  held: what waited and what comes is given back as held
//
// Kafka refuses batches and librdkafka goes on behind one (design: "Kafka, exactly"). So after a report that is no
// acknowledgement nothing more of the topic is sent until all of it was reported (draining); what failed goes back in
// front of what waited, by ticket, and the record that Kafka means is searched for (search.hpp).
//
// While `hold` is set the topic refuses everything: ordinary records are given back at once, without a request. A record
// that is tried again goes the way above all the same; its error renews the hold, its acknowledgement ends it. A hold ends
// only in poll(), so the caller has every record that was given back before it submits the next.
//
// A partition that is stuck is a topic of its own here, with its own way through these states, so that the others go on. It is so
// until it works again and nothing more is on its way there.
#pragma once

#include <algorithm>
#include <array>
#include <cstdint>
#include <deque>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "kafka/handles.hpp"
#include "publish/config.hpp"
#include "publish/doubt.hpp"
#include "publish/limits.hpp"
#include "publish/order.hpp"
#include "publish/partitions.hpp"
#include "publish/search.hpp"
#include "publish/size_guess.hpp"
#include "publish/slots.hpp"

namespace outbox::publish {

// Why a topic refuses everything for now.
struct Hold {
  enum class Source : std::uint8_t {
    look_up,  // Kafka says that it is not there: looking again tells when it is
    reports,  // only a record can tell
    silence   // others were acknowledged: it is stuck, and what is tried again goes apart
  };
  Source source = Source::look_up;
  rd_kafka_resp_err_t error = RD_KAFKA_RESP_ERR_NO_ERROR;
  std::string reason;
  Clock::time_point last_given{};  // when a record was last given back for it
  Clock::time_point next_look{};
  std::uint32_t looks = 0;
  bool listed = false;  // among those that are looked at by themselves
  bool asked = true;    // Kafka was asked for this topic, not only for others

  void looked(Clock::time_point now);  // next in 1, 2, 4, 5, 5 s …
  // Somebody may wait for it.
  [[nodiscard]] bool wanted(Clock::time_point now) const;
};

// What of the topic librdkafka has, and by which producer it went: two do not keep an order between them.
struct Sent {
  std::array<kafka::TopicHandle, route_count> handles;  // by Route
  Route last_route = Route::batches;
  std::uint32_t in_flight = 0;     // given to librdkafka, not reported
  Clock::time_point busy_since{};  // nothing was on its way then
  bool acknowledged = false;       // something, by this producer
  bool unplaced = false;           // nobody knows yet to which partition the record with a key went that is on its way
  Partitions partitions;
};

// The records that librdkafka does not have.
struct Line {
  std::deque<SlotId> waiting;  // by ticket
  // Were waiting for the first one of their partition; in a strict topic for that of their key, which each of them owns now. Or have
  // stood aside, as the first one of their key.
  std::deque<SlotId> freed;
  std::vector<SlotId> failed;  // reported without acknowledgement, to be sent again
  Aside aside;
  std::optional<Search> search;

  std::deque<SlotId>& next() { return freed.empty() ? waiting : freed; }
  [[nodiscard]] bool gathers() const { return search && search->gathering; }
  // Records that stand aside are in nobody's way.
  [[nodiscard]] bool empty() const { return waiting.empty() && freed.empty(); }
};

// Whether the topic exists, as far as Kafka was asked.
struct TopicLookup {
  bool there = false;    // Kafka has listed it: to be looked up before others
  bool in_vain = false;  // it was asked for by its name and does not exist; counted by the publisher
  std::optional<Clock::time_point> unlisted_since;  // Kafka's list of all topics was without it
  Clock::time_point next_try{};
  std::uint32_t tries = 0;

  // Doubles with each try: 50 ms to 1 s.
  void back_off(Clock::time_point now);
};

// What the topic accepts, and how well that is known.
struct TopicLimits {
  static constexpr std::chrono::seconds trusted_for{1};  // how old a limit may be for which a record is refused

  Limits known;
  Verdicts verdicts;
  SizeGuess guess;
  std::optional<Clock::time_point> read_at;
  Route route = Route::batches;  // whose batches the topic takes
  bool wanted = false;           // to be asked for
  bool asked = false;            // in the request under way
  bool outdated = false;         // Kafka was asked again and did not answer: it judges itself
  Clock::time_point deadline{};
  bool used = false;  // since they were last refreshed

  [[nodiscard]] bool trusted(Clock::time_point now) const { return read_at && now - *read_at < trusted_for; }
};

// Owner: Topics, for as long as the publisher has use for it.
struct Topic {
  enum class State : std::uint8_t { unknown, looking_up, reading_limits, open, draining, held };

  static constexpr std::chrono::milliseconds grace{500};  // a topic being created, a right being granted
  static constexpr std::uint32_t unproven_window = 1000;  // until its first acknowledgement

  explicit Topic(std::string topic_name) : name(std::move(topic_name)) {}
  Topic(Topic& topic, std::int32_t stuck);

  std::string name;
  Topic* whole = nullptr;       // set: this is one partition of it, which is or was stuck
  std::int32_t partition = -1;  // that one
  State state = State::unknown;
  bool busy = false;                  // on the list of topics that need attention
  std::optional<TopicPolicy> policy;  // nullopt: not asked for yet

  std::optional<Hold> hold;
  bool proving = false;  // since a hold ended nothing was acknowledged: one record at a time
  rd_kafka_resp_err_t error = RD_KAFKA_RESP_ERR_NO_ERROR;  // why it is held, or may be soon
  std::optional<Clock::time_point> failing_since;          // first topic error without an acknowledgement since

  Sent sent;
  Line line;
  KeyOrder keys;
  TopicLookup lookup;
  TopicLimits limits;

  // May one more be given to librdkafka now, by this route?
  [[nodiscard]] bool may_send(Route route) const;
  [[nodiscard]] Route route(const Slot& slot) const;
  [[nodiscard]] bool sets_aside(const Slot& slot) const;
  [[nodiscard]] bool looks_up() const { return state == State::looking_up; }
  [[nodiscard]] bool has_handle() const { return sent.handles[static_cast<std::size_t>(Route::batches)] != nullptr; }
  [[nodiscard]] bool has_nothing() const {
    return line.empty() && line.aside.empty() && line.failed.empty() && keys.strict.empty() && sent.in_flight == 0;
  }
  // Nothing refers to it, and nothing of it needs to be remembered.
  [[nodiscard]] bool is_at_rest() const { return !busy && !keys.blocking && has_nothing() && !(hold && hold->listed); }
  [[nodiscard]] bool is_idle_since(Clock::time_point time) const {
    return state == State::open && !hold && sent.busy_since < time && is_at_rest();
  }
  // Where a record goes that has no key; -1: librdkafka chooses.
  [[nodiscard]] std::int32_t partition_without_key(std::uint64_t ticket) const {
    if (whole != nullptr) return partition;
    return sent.partitions.any_stuck() ? sent.partitions.not_stuck(ticket) : -1;
  }
  // When this topic wants attention although nothing happens.
  [[nodiscard]] std::optional<Clock::time_point> deadline() const;
};

// Owner: the publisher.
class Topics {
 public:
  Topic& get(std::string_view name);
  Topic* find(std::string_view name);
  // The topic, or the partition of it that the record is for where that one is stuck.
  Topic& of(const Record& record);
  Topic& stuck(Topic& topic, std::int32_t partition);
  // Partitions that have nothing on their way and are not stuck any more, or for which nobody waits: records without a key go to
  // others meanwhile, so nothing would tell that such a one works again.
  void rejoin_partitions(Clock::time_point now);
  [[nodiscard]] std::size_t size() const { return topics_.size(); }
  template <class F>
  void forget_if(F&& f) {
    last_ = nullptr;
    const auto has_part = [this](const Topic& topic) {
      return std::ranges::any_of(stuck_, [&](const auto& part) { return part->whole == &topic; });
    };
    std::erase_if(topics_, [&](const auto& entry) { return f(*entry.second) && !has_part(*entry.second); });
  }
  // Partitions that are stuck come after all topics.
  template <class F>
  void for_each(F&& f) {
    for (auto& [name, topic] : topics_) f(*topic);
    for (auto& part : stuck_) f(*part);
  }
  // Records on their way by these routes: what is on its way of a topic went one way, see Topic::may_send().
  [[nodiscard]] std::size_t in_flight(std::span<const Route> routes) const;
  // Those that need attention in the next poll().
  std::vector<Topic*>& busy() { return busy_; }
  [[nodiscard]] const std::vector<Topic*>& busy() const { return busy_; }
  void mark_busy(Topic& topic) {
    if (!std::exchange(topic.busy, true)) busy_.push_back(&topic);
  }

 private:
  // Keys are views of the topics' own names.
  std::unordered_map<std::string_view, std::unique_ptr<Topic>> topics_;
  std::vector<std::unique_ptr<Topic>> stuck_;  // single partitions
  std::vector<Topic*> busy_;
  Topic* last_ = nullptr;  // records come in runs of one topic
};

}  // namespace outbox::publish
