// How a relay takes a source, and how it gives that up when it stops.
//
// A relay that is gone may still be sending, so the next one waits until its lease has surely run out. Only the relay
// itself can shorten that: it settles what Kafka has, ends its lease, and tells the source if no worker has anything left
// that can still arrive.
#include <algorithm>

#include "managed/relay/append.hpp"
#include "managed/relay/source.hpp"

namespace outbox::relay {

using namespace std::chrono_literals;
using shared::SourceState;

Clock::duration Source::take_interval() const { return std::min<Clock::duration>(500ms, timeout_ / 4); }

void Source::take_refusal(Session& session, const Taken& taken) {
  if (!session.is_with_other_relay) {
    session.ask_at = Clock::now() + 250ms;
    return set_state(
        SourceState::backing_off, Code::source_refuses,
        "an earlier session of this relay still has the source. If that lasts, call pg_terminate_backend(" +
            std::to_string(taken.pid) + ") there");
  }
  session.ask_at = Clock::now() + take_interval();
  if (const Peer* holder = session.meeting.holder())
    show_waiting(session, shortfall_of(session.meeting.own(), *holder));
  else if (session.meeting.is_blind())
    show_waiting(session, bar_of(session.meeting.own()).value_or(Shortfall{}));
}

void Source::take_source(Session& session, const Taken& taken) {
  const auto now = Clock::now();
  session.is_with_other_relay = taken.other_relay && taken.other_relay != definition.relay;
  if (!taken.other_relay) session.locked_at = session.locked_at.value_or(now);
  // Only with that name can this relay ask for the topics. If a fitter one shows up then, it gets the source.
  if (session.meeting.note_holder(taken.other_relay.value_or(definition.relay), !taken.other_relay)) return;
  if (taken.other_relay) return take_refusal(session, taken);
  if (const auto bar = bar_of(session.meeting.own())) throw StoodBack(*bar);
  if (!taken.is_handed_over && taken.wait > 0s) {
    session.ask_at = now + std::min<Clock::duration>(take_interval(), taken.wait);
    return set_state(SourceState::waiting, Code::other_relay, "it takes over when the last relay has stopped sending");
  }
  // The keeper tells of newer rules with each answer.
  if (!keeps_rules() && !rules_.are_fresh_since(*session.locked_at)) {
    session.ask_at = now + 100ms;
    return;
  }
  // Otherwise the dead letters that it is about to fetch would get a second alert.
  if (saves_alerts(session) && !session.alerts.have_been_inherited()) return;
  begin_fetching(session);
}

void Source::begin_fetching(Session& session) {
  last_shortfall_ = {};
  session.meeting.note_fetching();
  captures_.begin_session();
  session.first_id = next_log_id();
  shared::begin_lease(entry_, {session.first_id, session.asked_at + timeout_});
}

void Source::begin_leaving() {
  leaving_ = Leaving{};
  if (session_) session_->alerts.save_soon();
}

void Source::leave_after_settling(bool (*is_quiet)()) {
  if (leaving_->is_quiet) return;
  leaving_ = {is_quiet, Clock::now()};
  if (session_) session_->outstanding.look_soon();
}

// What is not settled is only repeated, so a round over very many slow rows is not waited for.
bool Source::give_up_if_settled(Session& session) {
  const bool is_settled = session.outstanding.noted_until() >= leaving_->settles_since;
  if (!leaving_->is_quiet || (!is_settled && Clock::now() < leaving_->settles_since + 2s)) return false;
  leaving_->is_over = true;
  shared::end_lease(entry_);
  if (leaving_->is_quiet()) send(session, Call::give_up, give_up_request(definition.relay));
  return true;
}

bool Source::has_left() const {
  if (!session_ || !session_->greeting.is_done()) return true;
  const bool saves = (keeps_rules() && rules_.next() <= Clock::now()) ||
                     (saves_alerts(*session_) && session_->alerts.next() <= Clock::now());
  return (leaving_->is_over || session_->first_id == 0) && session_->link.is_idle() && !saves;
}

}  // namespace outbox::relay
