#include "base/kafka/heartbeat.hpp"

#include <algorithm>
#include <array>
#include <atomic>
#include <condition_variable>
#include <mutex>
#include <utility>

#include "base/kafka/beat_group.hpp"

namespace outbox::kafka {

using namespace std::chrono_literals;

struct Heartbeat::Shared {
  explicit Shared(Settings given)
      : settings(std::move(given)), state(settings.watches ? State::asking : State::alone), topic(settings.topic) {}

  void stop() {
    const std::scoped_lock lock(mutex);
    if (!stopped_at) stopped_at = Clock::now();
    stopped.notify_one();
  }
  // The server's shutdown waits this long for the thread. A clean end may have to follow a beat that has just begun.
  [[nodiscard]] Clock::duration time_to_end() const { return 500ms + 4 * std::min<Clock::duration>(round_trip, 1s); }

  const Settings settings;
  std::atomic<State> state;
  std::atomic<rd_kafka_resp_err_t> refusal = RD_KAFKA_RESP_ERR_NO_ERROR;
  std::atomic<bool> ends_cleanly = false;
  std::atomic<Clock::duration> round_trip{};  // of the last beat
  std::mutex mutex;                           // for the rest
  std::condition_variable stopped;
  std::optional<Clock::time_point> stopped_at;
  std::string topic;
};

class Heartbeat::Thread {
 public:
  explicit Thread(Shared& shared)
      : shared_(shared), settings_(shared.settings), group_(settings_.properties, settings_.group) {}

  void run() {
    if (!group_.is_configured() || (settings_.watches && !watch())) return;
    shared_.state = State::alone;
    beat();
  }

 private:
  using Beats = BeatGroup::Beats;
  static constexpr const char* clean_end = "ended";

  bool watch();
  std::optional<Beats> first_look();
  std::optional<Beats> look(const std::optional<Beats>& earlier);
  [[nodiscard]] bool is_own(const BeatGroup::Beat& beat) const { return beat.text.starts_with(settings_.server + ' '); }
  [[nodiscard]] bool has_foreign(const Beats& beats) const;
  [[nodiscard]] bool shows_alone(const Beats& first) const;
  bool take_over(const Beats& beats);

  void beat();
  bool beat_once(bool is_well);
  bool commit(const std::string& text);
  bool move_to_other_topic();
  void note_if_refusal(rd_kafka_resp_err_t error);
  // False if the thread is to end.
  bool pause(Clock::duration time);

  Shared& shared_;
  const Settings& settings_;
  BeatGroup group_;
  std::string topic_ = settings_.topic;
  std::optional<std::int64_t> offset_;
  std::uint64_t count_ = 0;
  BeatGroup::Topics tried_;  // since the last beat that Kafka has taken
};

// ---- watching

// True if no other server is alive.
bool Heartbeat::Thread::watch() {
  std::optional<Beats> last;
  Clock::time_point first_seen_at;
  Clock::time_point changed_at;
  Clock::duration silence{};
  auto looked_at = Clock::now();
  do {
    const bool is_last_look = silence >= settings_.stale_after;
    const std::optional<Beats> found = !last ? first_look() : look(is_last_look ? std::nullopt : last);
    const auto now = Clock::now();
    // The other server may not reach Kafka either, so neither a failed look nor a slow one counts as its silence.
    silence = found ? silence + std::min<Clock::duration>(now - looked_at, 1s) : 0s;
    looked_at = now;
    if (!found) {
      if (changed_at == first_seen_at) shared_.state = State::asking;
      note_if_refusal(group_.error());
      continue;
    }
    if (!last && shows_alone(*found)) return take_over(*found);
    if (!last) first_seen_at = now;
    // From the second look on, even a clean end counts as a beat, since a server that is restarted comes back.
    if (std::exchange(last, found) != found) {
      changed_at = now;
      silence = {};
    } else if (is_last_look) {
      return take_over(*found);
    }
    if (changed_at != first_seen_at || has_foreign(*found))
      shared_.state = changed_at - first_seen_at >= settings_.patience ? State::other_goes_on : State::other_beats;
  } while (shared_.state != State::other_goes_on && pause(settings_.interval / 10));
  return false;
}

// The list of all topics can be large, and a plain restart does without it.
std::optional<BeatGroup::Beats> Heartbeat::Thread::first_look() {
  std::optional<Beats> here = group_.read({topic_});
  const bool is_plain = here && settings_.doubt == Doubt::none && !here->empty() && !has_foreign(*here);
  return !here || is_plain ? here : look(std::nullopt);
}

// Reads the topics of the earlier beats, and without those all topics. Kafka's request for all offsets of a group is not
// used, since librdkafka's mock cluster, and so the embedded Kafka, answers it with none.
std::optional<BeatGroup::Beats> Heartbeat::Thread::look(const std::optional<Beats>& earlier) {
  std::optional<BeatGroup::Topics> topics = earlier ? BeatGroup::Topics() : group_.list_topics();
  if (!topics) return std::nullopt;
  topics->insert(topic_);
  for (const auto& entry : earlier.value_or(Beats())) topics->insert(entry.first);
  return group_.read(*topics);
}

bool Heartbeat::Thread::has_foreign(const Beats& beats) const {
  return std::ranges::any_of(
      beats, [this](const auto& entry) { return entry.second.text != clean_end && !is_own(entry.second); });
}

// A beat that is missing may be just moving. A server that was seen before may be just restarting.
bool Heartbeat::Thread::shows_alone(const Beats& first) const {
  if (has_foreign(first)) return false;
  return settings_.doubt == Doubt::none || (settings_.doubt == Doubt::promoted && !first.empty());
}

// The last server's beat is overwritten, or each later start would wait for it.
bool Heartbeat::Thread::take_over(const Beats& beats) {
  if (!beats.empty() && !beats.contains(topic_)) topic_ = beats.begin()->first;
  if (!beats.empty()) offset_ = beats.at(topic_).offset;
  return true;
}

// ---- beating

void Heartbeat::Thread::beat() {
  bool is_well = false;
  Clock::time_point began;
  do {
    began = Clock::now();
    is_well = beat_once(is_well);
    if (const rd_kafka_resp_err_t error = group_.error(); !is_well && !move_to_other_topic()) note_if_refusal(error);
  } while (pause(is_well ? began + settings_.interval - Clock::now() : settings_.interval / 10));
  if (is_well && shared_.ends_cleanly) commit(clean_end);
}

// A commit that gets no answer cannot be taken back. So after any trouble, the coordinator must first have answered a question.
bool Heartbeat::Thread::beat_once(bool is_well) {
  const std::optional<std::int64_t> end = group_.end_of(topic_);
  const bool is_unanswered =
      group_.error() == RD_KAFKA_RESP_ERR__TIMED_OUT || group_.error() == RD_KAFKA_RESP_ERR__TRANSPORT;
  if (end) offset_ = end;
  if (!is_well || !end) {
    const std::optional<Beats> found = pause(0s) ? group_.read({topic_}) : std::nullopt;
    if (!found || !pause(0s)) return false;
    if (!offset_ && !found->empty()) offset_ = found->at(topic_).offset;
  }
  // The offset 0 would show the whole partition as lag. It only serves to have a topic refused that has no end.
  if (!offset_ && is_unanswered) return false;
  const auto began = Clock::now();
  if (!commit(settings_.server + ' ' + std::to_string(++count_))) return false;
  shared_.round_trip = Clock::now() - began;
  tried_.clear();
  const std::scoped_lock lock(shared_.mutex);
  shared_.topic = topic_;
  shared_.state = State::beating;
  return true;
}

bool Heartbeat::Thread::commit(const std::string& text) {
  return group_.commit(topic_, {text, offset_.value_or(0)}, [this] {
    const std::scoped_lock lock(shared_.mutex);
    return shared_.stopped_at && Clock::now() > *shared_.stopped_at + shared_.time_to_end();
  });
}

// After a failed beat. The topic with the most similar name is likely to be one of the same owner. Before the first beat
// nobody relies on this server, and its owner chooses the topic.
bool Heartbeat::Thread::move_to_other_topic() {
  constexpr std::size_t most_tried = 10;
  const bool is_deleted = group_.error() == RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
  const bool is_forbidden = group_.error() == RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED;
  const bool has_place = settings_.watches || shared_.state == State::beating;
  if (!has_place || !(is_deleted || is_forbidden) || tried_.size() >= most_tried) return false;
  tried_.insert(topic_);
  std::optional<BeatGroup::Topics> topics = group_.list_topics();
  if (!topics) return true;
  std::erase_if(*topics, [this](const std::string& topic) { return tried_.contains(topic); });
  if (topics->empty()) return false;
  topic_ = std::ranges::max(*topics, {}, [this](const std::string& topic) {
    return topic.starts_with('_') ? -1 : std::ranges::mismatch(topic, settings_.topic).in1 - topic.begin();
  });
  offset_.reset();
  return true;
}

void Heartbeat::Thread::note_if_refusal(rd_kafka_resp_err_t error) {
  constexpr std::array refusals{RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED,
                                RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED, RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART,
                                RD_KAFKA_RESP_ERR_INVALID_GROUP_ID, RD_KAFKA_RESP_ERR_OFFSET_METADATA_TOO_LARGE};
  if (std::ranges::count(refusals, error) == 0) return;
  shared_.refusal = error;
  shared_.state = State::refused;
}

bool Heartbeat::Thread::pause(Clock::duration time) {
  std::unique_lock lock(shared_.mutex);
  return shared_.state != State::refused &&
         !shared_.stopped.wait_for(lock, time, [this] { return shared_.stopped_at.has_value(); });
}

// ---- the owner's side

Heartbeat::Heartbeat(Settings settings)
    : shared_(std::make_shared<Shared>(std::move(settings))), task_([shared = shared_] { Thread(*shared).run(); }) {}

Heartbeat::~Heartbeat() {
  shared_->stop();
  if (!task_.has_ended(std::chrono::ceil<std::chrono::milliseconds>(shared_->time_to_end()))) task_.abandon();
}

void Heartbeat::end_cleanly() {
  shared_->ends_cleanly = true;
  shared_->stop();
}

const Heartbeat::Settings& Heartbeat::settings() const { return shared_->settings; }

Heartbeat::State Heartbeat::state() const { return shared_->state; }

rd_kafka_resp_err_t Heartbeat::refusal() const { return shared_->refusal; }

std::string Heartbeat::topic() const {
  const std::scoped_lock lock(shared_->mutex);
  return shared_->topic;
}

}  // namespace outbox::kafka
