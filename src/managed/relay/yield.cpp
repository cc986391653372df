// How a relay leaves a source to a fitter one, or because it is barred (fitness.hpp).
//
// A relay that does not fetch yet gives way at once. One that fetches first lets the fitter one prove that it lasts, since the
// handover costs a pause and may repeat messages. It does not say that it has stopped sending, so the next one waits as after a
// crash.
#include "managed/relay/source.hpp"

namespace outbox::relay {

using namespace std::chrono_literals;
using shared::SourceState;

namespace {

// After a restart of the source, each relay connects again within five seconds.
constexpr auto for_others_to_connect = 7s;

}  // namespace

void Source::take_meeting(Session& session) {
  shared::bind_to_cluster(entry_, memory_.is_copy ? std::nullopt : std::optional(memory_.cluster));
  if (session.first_id != 0) return watch_fitter(session);
  // The inboxes are filled as soon as this relay has the lock, also while it waits for the lease of a lost one.
  if (session.meeting.has_found_topics()) note_subscriptions(true);
  if (session.meeting.holder()) {
    session.free_since.reset();
    // That call fails, but it names the holder and tells of new rules. If it came later, the source could be free by then.
    session.may_take = session.ask_at <= Clock::now();
    return;
  }
  const auto now = Clock::now();
  session.is_with_other_relay = false;
  session.free_since = session.free_since.value_or(now);
  const std::optional<Shortfall> shortfall = reason_to_leave_free(session);
  session.may_take = !shortfall;
  if (!shortfall) return;
  if (session.locked_at) throw StoodBack(*shortfall);
  // Kafka usually answers a relay some milliseconds after its start.
  session.ask_at = now + std::clamp<Clock::duration>(now - *session.free_since, 10ms, take_interval());
  show_waiting(session, *shortfall);
}

// A fitter relay may not be connected yet. So one that has never reached the source's Kafka, or has stood back before, lets a
// free source wait for it.
std::optional<Shortfall> Source::reason_to_leave_free(const Session& session) const {
  const Fitness& own = session.meeting.own();
  if (auto bar = bar_of(own)) return bar;
  if (const auto fitter = session.meeting.fitter(); !fitter.empty()) return shortfall_of(own, fitter.begin()->second);
  if (Clock::now() >= session.free_since.value() + for_others_to_connect) return std::nullopt;
  if (last_shortfall_.code != Code::other_relay && !last_shortfall_.is_bar() && !own.has_top_rank())
    return last_shortfall_;
  if (own.has_ever_reached_kafka()) return std::nullopt;
  return Shortfall{Code::starting, "it waits some seconds for Kafka, or for a relay that reaches it"};
}

// A relay that shows itself as waiting is ready. So it does not before it has compared itself, or while Kafka may yet answer.
void Source::show_waiting(const Session& session, const Shortfall& shortfall) {
  const bool awaits_kafka =
      !session.meeting.own().has_ever_reached_kafka() && Clock::now() < added_at_ + for_others_to_connect;
  if (shortfall.code == Code::starting || (shortfall.code == Code::lacks_kafka && awaits_kafka))
    return set_state(SourceState::connecting, Code::starting, shortfall.reason);
  if (shortfall.is_bar() && !session.is_with_other_relay)
    return set_state(SourceState::awaiting_adoption, shortfall.code, shortfall.reason);
  last_shortfall_ = shortfall;
  const std::string holder =
      session.is_with_other_relay ? "another relay has this source: " + session.meeting.holder_name() : "";
  const char* between = holder.empty() || shortfall.reason.empty() ? "" : "; ";
  set_state(SourceState::waiting, shortfall.code, shortfall.reason + between + holder);
}

void Source::watch_fitter(Session& session) {
  const auto now = Clock::now();
  if (const auto bar = bar_of(session.meeting.own()); bar && !session.yielding && !leaving_) {
    session.yielding = {*bar, now};
    session.outstanding.look_soon();
  }
  const std::map<std::int64_t, Peer> fitter = session.meeting.fitter();
  std::erase_if(session.fitter_since, [&fitter](const auto& known) { return !fitter.contains(known.first); });
  for (const auto& [pid, peer] : fitter) {
    const Clock::time_point since = session.fitter_since.try_emplace(pid, now).first->second;
    if (session.yielding || leaving_ || now < since + 2 * timeout_) continue;
    session.yielding = {shortfall_of(session.meeting.own(), peer), now};
    session.outstanding.look_soon();
  }
}

// Unsettled messages are only repeated, so Kafka is not waited for long. But the next relay would publish a withdrawn message
// that the source has not noted. That wait has its end too, since a relay without Kafka never gets through a backlog.
void Source::yield_if_settled(Session& session) {
  const Clock::time_point since = session.yielding.value().since;
  const bool is_noted = session.outstanding.noted_until() >= since && has_noted_withdrawals();
  if (!is_noted && Clock::now() < since + timeout_) return;
  if (session.outstanding.pending() > 0 && Clock::now() < since + 2s) return;
  shared::end_lease(entry_);
  last_shortfall_ = session.yielding->shortfall;
  throw StoodBack(session.yielding->shortfall);
}

}  // namespace outbox::relay
