#include "base/kafka/heartbeat.hpp"

#include <algorithm>
#include <array>
#include <utility>

namespace outbox::kafka {

using namespace std::chrono_literals;

namespace {

// The server's shutdown waits for a request, so a slow one is repeated instead.
constexpr int request_ms = 500;
constexpr std::string_view clean_end = "ended";

PartitionsHandle first_partition_of(const std::string& topic, std::int64_t offset) {
  PartitionsHandle list(rd_kafka_topic_partition_list_new(1));
  rd_kafka_topic_partition_list_add(list.get(), topic.c_str(), 0)->offset = offset;
  return list;
}

std::optional<std::int64_t> end_of_first_partition(rd_kafka_t* client, const std::string& topic) {
  const PartitionsHandle list = first_partition_of(topic, RD_KAFKA_OFFSET_END);
  const bool has_failed = rd_kafka_offsets_for_times(client, list.get(), request_ms) || list->elems[0].err;
  return has_failed || list->elems[0].offset < 0 ? std::nullopt : std::optional(list->elems[0].offset);
}

}  // namespace

Heartbeat::Heartbeat(Settings settings)
    : settings_(std::move(settings)),
      state_(settings_.watches ? State::asking : State::alone),
      task_([this] { run(); }) {}

Heartbeat::~Heartbeat() { stop(); }

void Heartbeat::end_cleanly() {
  ends_cleanly_ = true;
  stop();
}

void Heartbeat::stop() {
  const std::scoped_lock lock(mutex_);
  is_stopped_ = true;
  stopped_.notify_one();
}

bool Heartbeat::pause(Clock::duration time) {
  std::unique_lock lock(mutex_);
  return state_ != State::refused && !stopped_.wait_for(lock, time, [this] { return is_stopped_; });
}

void Heartbeat::run() {
  Committer client(settings_.properties, settings_.group);
  if (!client.handle() || (settings_.watches && !watch(client))) return;
  state_ = State::alone;
  beat(client);
}

// True if no other server is alive.
bool Heartbeat::watch(Committer& client) {
  std::optional<std::string> last;
  Clock::time_point first_seen_at;
  Clock::time_point changed_at;
  Clock::time_point silent_since;
  do {
    const std::optional<std::string> found = read(client);
    const auto now = Clock::now();
    if (state_ == State::refused) return false;
    if (!found) {
      // The other server may not reach Kafka either, so this time does not count as its silence.
      silent_since = now;
      if (changed_at == first_seen_at) state_ = State::asking;
      continue;
    }
    if (!last) {
      if (found->empty() || *found == clean_end || found->starts_with(settings_.server + ' ')) return true;
      first_seen_at = now;
    }
    // From the second look on, even a clean end counts as a beat, since a server that is restarted comes back.
    if (std::exchange(last, found) != found) changed_at = silent_since = now;
    if (now - silent_since >= settings_.stale_after) return true;
    state_ = changed_at - first_seen_at >= settings_.patience ? State::other_goes_on : State::other_beats;
  } while (state_ != State::other_goes_on && pause(settings_.interval / 10));
  return false;
}

// A commit that gets no answer cannot be taken back. So after any trouble, the coordinator must first have answered a question.
void Heartbeat::beat(Committer& client) {
  bool is_well = false;
  std::uint64_t count = 0;
  do {
    const std::optional<std::int64_t> end = end_of_first_partition(client.handle(), settings_.topic);
    offset_ = end.value_or(offset_);
    is_well = ((is_well && end) || (pause(0s) && read(client))) &&
              !commit(client, settings_.server + ' ' + std::to_string(++count));
    if (is_well) state_ = State::beating;
  } while (pause(is_well ? settings_.interval : settings_.interval / 10));
  if (is_well && ends_cleanly_) commit(client, std::string(clean_end));
}

// The last beat, which is empty if there was none. Nothing if Kafka does not say.
std::optional<std::string> Heartbeat::read(Committer& client) {
  const PartitionsHandle list = first_partition_of(settings_.topic, RD_KAFKA_OFFSET_INVALID);
  rd_kafka_resp_err_t error = rd_kafka_committed(client.handle(), list.get(), request_ms);
  const rd_kafka_topic_partition_t& found = list->elems[0];
  client.result();
  error = client.is_group_refused() ? RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED : error ? error : found.err;
  note_if_refusal(error);
  if (error) return std::nullopt;
  return found.metadata ? std::string(static_cast<const char*>(found.metadata), found.metadata_size) : "";
}

rd_kafka_resp_err_t Heartbeat::commit(Committer& client, const std::string& beat) {
  client.commit(settings_.topic, {{0, offset_}}, beat);
  const auto began = Clock::now();
  std::optional<rd_kafka_resp_err_t> result;
  for (auto wait = 1ms; !(result = client.result()); wait = std::min(2 * wait, 50ms)) {
    if (!pause(0s) && Clock::now() > began + 1ms * request_ms) return RD_KAFKA_RESP_ERR__TIMED_OUT;
    std::this_thread::sleep_for(wait);
  }
  note_if_refusal(*result);
  return *result;
}

void Heartbeat::note_if_refusal(rd_kafka_resp_err_t error) {
  constexpr std::array refusals{RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED,
                                RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED, RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART,
                                RD_KAFKA_RESP_ERR_INVALID_GROUP_ID, RD_KAFKA_RESP_ERR_OFFSET_METADATA_TOO_LARGE};
  if (std::ranges::count(refusals, error) == 0) return;
  refusal_ = error;
  state_ = State::refused;
}

}  // namespace outbox::kafka
