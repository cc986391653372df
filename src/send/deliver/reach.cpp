#include "send/deliver/reach.hpp"

#include <algorithm>
#include <utility>

#include "settings.hpp"

namespace outbox::deliver {

using namespace std::chrono_literals;

namespace {

// Only a relay that sends can meet the two troubles that are left out. If they counted, the spare relay would always seem fitter, and
// the source would pass to and fro.
bool keeps_out(const kafka::Health& health) {
  return health.state != kafka::Health::State::ok && health.code != Code::no_acknowledgement &&
         health.code != Code::producer_failed;
}

}  // namespace

bool Reach::is_shown() const { return place_.process == 0 && pg_atomic_read_u32(&place_.database->relay_wanted) != 0; }

void Reach::show(const Connection* connection) {
  const auto since = std::exchange(awaits_answer_since_, std::nullopt);
  if (!is_shown()) return;
  publish::Publisher* publisher = connection ? connection->publisher.get() : nullptr;
  probe_if_spare(publisher);
  const bool is_let_in = publisher && !keeps_out(publisher->health()) && !(is_probed_ && publisher->is_silent());
  const std::string cluster = is_let_in ? publisher->cluster() : "";
  if (is_let_in && cluster.empty()) awaits_answer_since_ = since.value_or(kafka::Clock::now());
  // With brokers that can be reached only at their bootstrap address, the trouble ends and begins again every few seconds.
  if (publisher && !is_let_in) steady_at_ = kafka::Clock::now() + 1ms * settings::source_timeout;
  shared::ReachedKafka reached{cluster, !cluster.empty() && steady_at_ <= kafka::Clock::now()};
  if (reached != shown_) shared::show_reached_kafka(reached);
  shown_ = std::move(reached);
}

// The working relay notices a Kafka that hangs within seconds. A spare one must too, or it would seem fitter and get the source.
void Reach::probe_if_spare(publish::Publisher* publisher) {
  const auto now = kafka::Clock::now();
  if (now < probe_at_) return;
  probe_at_ = now + std::min<kafka::Clock::duration>(1ms * settings::source_timeout / 2, 5s);
  is_probed_ = publisher && (shared::waits_for_any_source() || (is_probed_ && publisher->is_silent()));
  if (is_probed_) publisher->probe();
}

std::optional<kafka::Clock::time_point> Reach::next() const {
  if (!is_shown()) return std::nullopt;
  if (!awaits_answer_since_) return probe_at_;
  const auto now = kafka::Clock::now();
  return now + std::clamp<kafka::Clock::duration>((now - *awaits_answer_since_) / 4, 10ms, 1s);
}

}  // namespace outbox::deliver
