#include "send/deliver/parking/parked_sender.hpp"

#include <algorithm>
#include <optional>
#include <unordered_set>

#include "base/process/job.hpp"
#include "base/process/transaction.hpp"
#include "send/retry/dead_letters.hpp"
#include "send/retry/parked.hpp"
#include "send/retry/relane.hpp"
#include "write/topic/rule.hpp"

namespace outbox::deliver {

using namespace std::chrono_literals;

namespace {

// The times of next attempts may be changed by hand, and clocks be set.
constexpr auto schedule_interval = 2s;
// Of one call of send(), where new messages wait and where not.
constexpr auto short_turn = 2ms;
constexpr auto long_turn = 20ms;

// Whoever reads from the first place on, since a dead letter does not block its key any more, meets those again that are on their
// way or not yet deleted.
void leave_out_what_is_under_way(Parking& parking, claim::Batch& batch, retry::Fed& fed) {
  for (claim::Origin& origin : batch.origins) {
    if (parking.sets_out(origin.id)) continue;
    origin.fate = claim::Origin::Fate::parked;
    batch.passed++;
    fed.sent--;
  }
}

}  // namespace

ParkedSender::Clock::time_point ParkedSender::reload(const LogView& log) {
  const bool here = log.leaves().empty() || take_over(log.group().layout);
  const auto again = here ? Clock::time_point::max() : Clock::now() + 100ms;
  return std::min(again, reload_dead_keys());
}

// What was parked under an earlier layout goes to the lanes of this one, before any of them publishes anything. False: some of it is
// still with another worker.
bool ParkedSender::take_over(std::int32_t layout) {
  const auto waits = [](const auto& lane) { return lane->waits_for_parked; };
  if (std::ranges::none_of(lanes_, waits)) return true;
  next_dead_keys_ = {};  // whoever had these lanes, or what was parked in others, may have blocked keys a moment ago
  elsewhere_ = !retry::relane(layout, [this](std::int32_t old) { return lanes_.borrow(old); });
  if (elsewhere_) return false;
  for (const auto& lane : lanes_)
    if (lane->waits_for_parked) load(*lane, {});
  return true;
}

// Without `topics`, all of them.
void ParkedSender::load(Lane& lane, std::span<const std::string> topics) {
  retry::read_keys(lane.number, topics,
                   [&](std::string_view topic, std::optional<std::string_view> key, retry::LetterIds) {
                     lane.parking().load(topic, key ? retry::key_hash(*key) : 0);
                   });
  for (const retry::Key& key : lane.progress().unwritten_behind())
    if (topics.empty() || std::ranges::binary_search(topics, key.topic))
      lane.parking().load(key.topic, retry::key_hash(key.key));
  schedule(lane, lane.quiet());
  lane.waits_for_parked = false;
}

// A dead letter that blocked its key was resent, published or discarded: what is next for that key goes out.
ParkedSender::Clock::time_point ParkedSender::reload_dead_keys() {
  constexpr auto at_most_every = 200ms;  // an operator may resend thousands, one by one
  if (Clock::now() < next_dead_keys_) return next_dead_keys_;
  const auto began = Clock::now();
  DeadKeys now;
  retry::read_dead_keys([&](std::string_view topic, std::optional<std::string_view> key, retry::LetterIds ids) {
    now.add_stored(topic, *key, ids);
  });
  next_dead_keys_ = began + std::max<Clock::duration>(at_most_every, 10 * (Clock::now() - began));
  for (const auto& lane : lanes_) lane->progress().add_unwritten_dead(now);
  if (now == dead_) return Clock::time_point::max();
  std::vector<std::string> freed = dead_.topics_freed_by(now);
  std::ranges::sort(freed);
  for (const std::string& topic : freed)
    for (const auto& lane : lanes_) lane->parking().begin_anew(topic);
  dead_ = std::move(now);
  for (const auto& lane : lanes_)
    if (!lane->waits_for_parked && !freed.empty()) load(*lane, freed);
  return Clock::time_point::max();
}

ParkedSender::Clock::time_point ParkedSender::next(Clock::time_point now) const {
  Clock::time_point next = Clock::time_point::max();
  if (elsewhere_) return next;
  for (const auto& lane : lanes_) {
    const Parking& parking = lane->parking();
    if (parking.schedule_wanted || !parking.exhausted().empty()) return now;
    if (parking.empty() || lane->leaving) continue;
    next = std::min(next, next_schedule_);
    const bool room = in_flight_.has_room(*lane, lanes_.size());
    if (const auto at = parking.next(now, lane->all_parked_is_written(), room)) next = std::min(next, *at);
  }
  return next;
}

std::ptrdiff_t ParkedSender::count_reading() const {
  return std::ranges::count_if(lanes_, [](const auto& lane) { return lane->may_read(); });
}

bool ParkedSender::send(bool messages_wait) {
  if (dead_.size() > 2 * DeadKeys::most && next_dead_keys_ <= Clock::now()) process::control_changed = true;
  const auto has_nothing = [](const auto& lane) { return lane->parking().empty() && !lane->parking().schedule_wanted; };
  if (elsewhere_ || std::ranges::all_of(lanes_, has_nothing)) return false;
  read_schedules();
  make_dead_letters();
  const auto before = count_reading();
  const auto until = Clock::now() + (messages_wait && before > 0 ? short_turn : long_turn);
  for (const auto& lane : lanes_) {
    std::optional<std::unordered_set<std::string_view>> unwritten;  // nothing changes it in this turn
    const Parking::Quiet quiet = [&](std::string_view topic) {
      if (!unwritten) unwritten = lane->unwritten_topics();
      return !unwritten->contains(topic);
    };
    while (!lane->leaving && send_some(*lane, quiet) && Clock::now() < until) {
    }
  }
  return count_reading() > before;
}

void ParkedSender::read_schedules() {
  const auto now = Clock::now();
  const bool wanted = std::ranges::any_of(lanes_, [](const auto& lane) { return lane->parking().schedule_wanted; });
  if (!wanted && now < next_schedule_) return;
  next_schedule_ = now + schedule_interval;
  process::Transaction transaction(true);
  for (const auto& lane : lanes_)
    if (!lane->parking().empty() || lane->parking().schedule_wanted) schedule(*lane, lane->quiet());
  transaction.commit();
}

// Also tells the publisher, which may be a new one, what to look for.
void ParkedSender::schedule(Lane& lane, bool written) {
  const std::vector<retry::Due> due = retry::read_schedule(lane.number);
  lane.parking().schedule(due, written, Clock::now());
  const Connection* connection = servers_.find(lane.route);
  if (!connection || !connection->publisher) return;
  for (const retry::Due& topic : due) connection->publisher->watch(topic.topic, topic.error_code);
}

// Of messages that have used up their attempts, where they are more than one transaction takes.
void ParkedSender::make_dead_letters() {
  for (const auto& lane : lanes_) {
    const std::vector<std::string> exhausted = lane->parking().exhausted();
    if (exhausted.empty()) continue;
    std::vector<std::string> done;
    retry::Written written;
    process::Transaction transaction(true);
    pg::call([] { topic::load_rules(); });
    for (const std::string& topic : exhausted)
      if (!retry::make_dead_of_exhausted(lane->number, topic, written)) done.push_back(topic);
    transaction.commit();
    for (const std::string& topic : done) lane->parking().set_exhausted(topic, false);
    lane->add_dead(written);
  }
}

// False: nothing is to be done now.
bool ParkedSender::send_some(Lane& lane, const Parking::Quiet& quiet) {
  constexpr std::size_t most = 1000;
  const bool room = in_flight_.has_room(lane, lanes_.size());
  const Parking::Step step = lane.parking().next_step(Clock::now(), quiet, room);
  if (!step.topic) return false;
  const std::string name = *step.topic;
  const bool attempt = step.parked->state == Parking::State::waiting;
  auto batch = in_flight_.spare().take();
  batch->again = true;
  batch->lane = lane.number;
  retry::Fed fed;
  process::Transaction transaction(true);
  const bool ours = !attempt || retry::lock_topic(lane.number, name);
  claim::Budget budget = InFlight::budget(lanes_.size());
  // Outcomes of a stuck topic take long, and the lane needs its room.
  const bool one = attempt && (!step.parked->stuck || lane.parking().outstanding() > 0);
  if (attempt) budget.cost /= 16;
  if (ours) fed = retry::feed(lane.number, name, step.parked->fed, one ? 1 : most, budget, *batch);
  transaction.commit();
  if (!ours) {
    lane.parking().later(name, Clock::now() + schedule_interval);
    return true;
  }
  leave_out_what_is_under_way(lane.parking(), *batch, fed);
  lane.parking().fed(name, fed, Clock::now(), lane.progress().changes());
  if (batch->done()) {
    in_flight_.spare().put(std::move(batch));
    return true;
  }
  claim::Batch* kept = in_flight_.keep(std::move(batch));
  lane.expect(kept);
  servers_.add(lane.route, kept);
  return true;
}

}  // namespace outbox::deliver
