// The turns of a source: which request comes next, and who gets its answer.
#include "managed/relay/source.hpp"

#include <algorithm>

#include "base/process/transaction.hpp"

namespace outbox::relay {

using namespace std::chrono_literals;
using shared::SourceState;

Source::Source(Definition wanted, shared::Source* entry, const Sockets& sockets, Rules& rules)
    : definition(std::move(wanted)), entry_(entry), sockets_(sockets), rules_(rules), timeout_(definition.timeout_ms) {
  status_.since = GetCurrentTimestamp();
  if (definition.options)
    set_state(SourceState::connecting, Code::starting, "the first connection is being made");
  else
    set_state(SourceState::unconfigured, Code::no_server, "its foreign server is gone: call outbox.add_source() again");
  show();
}

Source::~Source() { shared::remove_source(entry_); }

void Source::turn(const Limits& limits) {
  limits_ = limits;
  if (!definition.options) return;
  if (awaits_rules()) {
    session_.reset();
    set_state(SourceState::backing_off, Code::awaits_rules,
              "the rules of this relay are not loaded from source \"" + rules_.keeper() + "\": see its reason");
    return show();
  }
  if (!session_ && (!connect_.due() || leaving_)) return;
  try {
    if (!session_) session_ = std::make_unique<Session>(sockets_, definition, timeout_, memory_);
    work(*session_);
  } catch (const StoodBack& why) {
    back_off(why.code, why.what(), why.state);
  } catch (const Trouble& trouble) {
    process::Transaction::abort();
    if (session_ && session_->call == Call::fetch) measures_ = true;
    if (session_ && session_->call == Call::count) delay_count(*session_, trouble.code == Code::source_refuses);
    back_off(trouble.code, trouble.what());
  } catch (const pg::ErrorInFlight&) {
    if (ShutdownRequestPending) throw;
    char text[sizeof status_.reason];
    pg::error_message(text, sizeof text, nullptr);
    pg::recover(false);
    back_off(Code::error, text);
  }
}

void Source::work(Session& session) {
  if (!session.greeting.is_done()) {
    session.greeting.step(session.link);
    if (!session.greeting.is_done()) return;
    session.address.postpone();
    if (keeps_rules()) rules_.begin_session();
  }
  Answer answer = session.link.step();
  const bool is_answered = answer != nullptr;
  if (session.link.take_notice(Link::other_rules) && keeps_rules()) rules_.look_soon();
  if (answer) take(session, std::move(answer));
  if (session.link.take_notice(Link::subscriptions)) note_subscriptions(true);
  if (session.link.take_notice(Link::news)) captures_.look_now();
  if (session.outstanding.next_poll() <= Clock::now()) {
    const process::Transaction transaction(true);
    session.outstanding.poll(message::Progress(GetActiveSnapshot()));
    transaction.commit();
  }
  if (session.outstanding.should_give_back(limits_)) session.outstanding.give_back(definition.name);
  if (!leaving_) session.address.step(session.greeting.found().server);
  session.standbys.step(session.greeting.found().server);
  if (limits_.bytes > 0 && session.scanned_at && !leaving_)
    session.settled_letters.forget_if_due(definition.name, session.outstanding);
  if (session.link.is_idle()) ask(session);
  if (is_answered) show();
}

Clock::time_point Source::next() const {
  if (!definition.options || awaits_rules()) return Clock::time_point::max();
  if (!session_) return connect_.at();
  const Session& session = *session_;
  if (!session.greeting.is_done()) return session.greeting.next(session.link);
  if (session.outstanding.should_give_back(limits_)) return {};
  Clock::time_point next = std::min(
      {session.link.next(), session.outstanding.next_poll(), session.address.next(), session.standbys.next_step()});
  if (!session.link.is_idle()) return next;
  next = std::min(next, session.standbys.look_at());
  if (session.unreplicated) return std::min(next, session.unreplicated->kept_until);
  if (keeps_rules()) next = std::min(next, rules_.next());
  if (saves_alerts(session) && rules_.allow_fetching()) next = std::min(next, session.alerts.next());
  if (!leaving_ && rules_.allow_fetching()) next = std::min(next, session.meeting.next());
  if (session.first_id == 0) return std::min(next, session.ask_at);
  return std::min({next, session.tidy_at, may_fetch(session) ? session.ask_at : next});
}

void Source::look_again() {
  if (!session_ || session_->first_id == 0) return;
  session_->guard.review_lacking();
  session_->outstanding.look_soon();
}

// The rows of a withdrawal are outstanding only once the first window has brought them again. If another relay has the
// source, it is too late to note them.
bool Source::has_noted_withdrawals() const {
  if (!rules_.has_withdrawals_from(definition.name)) return true;
  if (!session_ || !session_->scanned_at) return session_ && session_->is_with_other_relay;
  return session_->outstanding.noted_until() >= std::max(rules_.changed_at(), *session_->scanned_at);
}

void Source::ask(Session& session) {
  if (ask_for_standbys(session) || ask_for_rules(session) || ask_for_others(session)) return;
  if (leaving_ && (leaving_->is_over || session.first_id == 0)) return;
  const auto now = Clock::now();
  const std::string& relay = definition.relay;
  const bool fetches = session.ask_at <= now && may_fetch(session);
  if (count_at_ <= now && !session.meeting.holder_name().empty() && !leaving_) {
    send(session, Call::count, count_request());
  } else if (session.first_id == 0) {
    if (session.ask_at <= now) ask_for_source(session);
  } else if (session.outstanding.settled() > (gathers_settled(session, fetches) ? 8000 : 0)) {
    settle_under_lease(session);
  } else if (session.tidy_at <= now) {
    const bool old_keys = session.old_keys_at <= now;
    if (old_keys) session.old_keys_at = now + 10s;
    send(session, Call::tidy, tidy_request(relay, old_keys));
  } else if (tell_source(session) || (leaving_ && give_up_if_settled(session))) {
    return;
  } else if (session.yielding && !leaving_) {
    yield_if_settled(session);
  } else if (captures_.is_due() && !leaving_) {
    send(session, Call::captures, captures_.request(relay));
  } else if (fetches) {
    fetch(session);
  }
}

// True if nothing else may be asked now.
bool Source::ask_for_rules(Session& session) {
  if (!keeps_rules()) return false;
  if (rules_.next() > Clock::now()) {
    session.ask_at = rules_.allow_fetching() ? session.ask_at : rules_.next();
    return !rules_.allow_fetching() && session.first_id == 0;
  }
  send(session, Call::rules, rules_.request(definition.relay));
  return true;
}

// The requests that concern the other relays. True if one was sent.
bool Source::ask_for_others(Session& session) {
  const auto now = Clock::now();
  if (!leaving_ && rules_.allow_fetching() && session.meeting.next() <= now) {
    if (const std::optional<Request> request = session.meeting.request(rules_))
      send(session, Call::meet, *request);
    else
      take_meeting(session);
  }
  if (session.link.is_idle() && saves_alerts(session) && session.alerts.next() <= now)
    if (const std::optional<Request> request = session.alerts.request()) send(session, Call::alerts, *request);
  return !session.link.is_idle();
}

// A relay that nobody can outrank need not meet the others before each attempt.
void Source::ask_for_source(Session& session) {
  if (!session.may_take) {
    session.meeting.meet_briefly();
    return;
  }
  session.may_take = session.meeting.own().has_top_rank();
  send(session, Call::take, take_request(definition.relay, timeout_));
}

// Sends what the guard or the holds have for the source. The guard's first request comes before the first fetch.
bool Source::tell_source(Session& session) {
  if (session.holds.is_untold()) {
    send(session, Call::hold, session.holds.request(definition.relay));
  } else if (const std::optional<Request> request = session.guard.request(rules_.version(), has_noted_withdrawals())) {
    send(session, Call::guard, *request);
  }
  return !session.link.is_idle();
}

// A backlog is settled in large steps, and frequent polls share one, unless somebody waits for the end of a round.
bool Source::gathers_settled(const Session& session, bool fetches) const {
  if (session.outstanding.has_unconfirmed_round()) return false;
  if (session.window.is_open() || session.outstanding.blocked().has_rows_to_release()) return fetches;
  return may_fetch(session) && round_interval(session) < poll_interval(session) &&
         Clock::now() < session.settled_at + 200ms;
}

// This check is all that keeps the source from deleting rows that were never sent. A row counts as published when the cursor of its lane
// has passed it, but a cursor also passes lapsed messages. A message lapses only after its lease has run out, and such a lease
// is never renewed. So if the lease still holds now, after the cursors were read, none of these rows has lapsed.
void Source::settle_under_lease(Session& session) {
  if (!shared::lease_of(definition.name.c_str()))
    throw Trouble(Code::source_unreachable, "the source did not answer within outbox.source_timeout");
  session.settled_at = Clock::now();
  send(session, Call::settle, settle_request(definition.relay, session.outstanding.take_settled()));
}

void Source::send(Session& session, Call call, const Request& request) {
  session.call = call;
  session.asked_at = Clock::now();
  session.link.send(request);
}

// An answer shows that the session had the source when the request was sent, and no more than that.
void Source::take(Session& session, Answer answer) {
  if (session.call == Call::rules) return keeps_rules() ? rules_.take(answer, session.asked_at) : void();
  if (session.call == Call::take) return take_source(session, read_taken(answer));
  if (session.call == Call::count) return take_count(session, read_count(answer));
  if (session.call == Call::give_up) return;
  const bool has_lease = session.first_id != 0 && shared::renew_lease(entry_, session.asked_at + timeout_);
  if (session.call == Call::meet) return session.meeting.take(answer) ? take_meeting(session) : void();
  if (session.call == Call::alerts) return session.alerts.take(answer);
  if (!has_lease) throw Trouble(Code::source_unreachable, "the source did not answer within outbox.source_timeout");
  const auto now = Clock::now();
  // The source has released scheduled messages while it waited.
  if (session.call == Call::await)
    session.tidy_at =
        std::min(session.old_keys_at, now + std::min<Clock::duration>(5 * poll_interval(session), timeout_ / 4));
  if (session.call == Call::window || session.call == Call::await)
    return take_window(session, read_window(answer, session.window.end));
  if (session.call == Call::poll) return take_polled(session, std::move(answer));
  if (session.call == Call::fetch) {
    Chunk chunk = read_chunk(answer, session.window);
    return take_rows(session, std::move(chunk), std::move(answer));
  }
  if (session.call == Call::fetch_released) return take_released(session, read_chunk(answer, {}));
  if (session.call == Call::standbys) {
    session.standbys.take(answer);
    return set_running(session);
  }
  if (session.call == Call::settle) return session.outstanding.confirm_settled();
  if (session.call == Call::guard) return session.guard.take(answer);
  if (session.call == Call::captures) return captures_.take(answer, now - session.asked_at);
  if (session.call == Call::tidy) take_tidied(session, read_tidied(answer));
}

void Source::take_tidied(Session& session, const Tidied& tidied) {
  const auto now = Clock::now();
  if (session.link.take_notice(Link::standbys)) session.standbys.look_soon();
  if (tidied.version) {
    session.version = *tidied.version;
    note_subscriptions(tidied.has_subscriptions);
  }
  // This call also keeps the lease while nothing is fetched. It gets slow where a long transaction keeps many dead rows.
  const auto pause = 5 * std::max(now - session.asked_at, poll_interval(session));
  session.tidy_at = now + (tidied.has_released ? 5ms : std::min<Clock::duration>(pause, timeout_ / 4));
  if (session.outstanding.room().is_exhausted(limits_)) set_running(session);
}

// The lease is left to run out: until then no other relay sends, and the workers can finish what they have.
void Source::back_off(Code code, const std::string& reason, SourceState state) {
  if (session_ && session_->first_id != 0 && Clock::now() - session_->began > 5s) connect_.at_once();
  connect_.later();
  session_.reset();
  if (keeps_rules()) rules_.lose_keeper();
  set_state(state, code, reason);
  show();
}

}  // namespace outbox::relay
