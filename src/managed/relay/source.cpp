#include "managed/relay/source.hpp"

#include <algorithm>

#include "base/pg/text.hpp"
#include "base/process/transaction.hpp"
#include "managed/relay/append.hpp"
#include "settings.hpp"
#include "version.hpp"

namespace outbox::relay {

using namespace std::chrono_literals;
using shared::SourceState;

Source::Source(Definition wanted, shared::Source* entry, const Sockets& sockets)
    : definition(std::move(wanted)), entry_(entry), sockets_(sockets), timeout_(definition.timeout_ms) {
  status_.since = GetCurrentTimestamp();
  if (definition.options)
    set_state(SourceState::connecting, Code::starting, "the first connection is being made");
  else
    set_state(SourceState::unconfigured, Code::no_server, "its foreign server is gone: call outbox.add_source() again");
  show();
}

Source::~Source() { shared::remove_source(entry_); }

void Source::turn(bool may_grow) {
  may_grow_ = may_grow;
  if (!definition.options || (!session_ && !connect_.due())) return;
  try {
    if (!session_) session_ = std::make_unique<Session>(sockets_, *definition.options, timeout_);
    work(*session_);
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
  if (!session.greeting.is_done()) session.greeting.step(session.link);
  if (!session.greeting.is_done()) return;
  const Answer answer = session.link.step();
  if (answer) take(session, answer);
  if (session.link.take_news()) captures_.look_now();
  if (session.outstanding.next_poll() <= Clock::now()) {
    const process::Transaction transaction(true);
    session.outstanding.poll(message::Progress(GetActiveSnapshot()));
    transaction.commit();
  }
  if (session.link.is_idle()) ask(session);
  if (answer) show();
}

Clock::time_point Source::next() const {
  if (!definition.options) return Clock::time_point::max();
  if (!session_) return connect_.at();
  const Session& session = *session_;
  if (!session.greeting.is_done()) return session.greeting.next(session.link);
  const Clock::time_point next = std::min(session.link.next(), session.outstanding.next_poll());
  if (!session.link.is_idle()) return next;
  if (session.first_id == 0) return session.ask_at;
  return std::min({next, session.tidy_at, may_fetch(session) ? session.ask_at : next});
}

void Source::ask(Session& session) {
  const auto now = Clock::now();
  const std::string& relay = definition.relay;
  const bool fetches = session.ask_at <= now && may_fetch(session);
  if (count_at_ <= now && session.call != Call::none) {
    send(session, Call::count, count_request(can_watch(session)));
  } else if (session.first_id == 0) {
    if (session.ask_at <= now) send(session, Call::take, take_request(relay, timeout_));
  } else if (session.outstanding.settled() > (fetches && session.window.is_open() ? 8000 : 0)) {
    settle_under_lease(session);
  } else if (session.tidy_at <= now) {
    const bool old_keys = session.old_keys_at <= now;
    if (old_keys) session.old_keys_at = now + 10s;
    send(session, Call::tidy, tidy_request(relay, old_keys));
  } else if (can_watch(session) && captures_.is_due()) {
    if (const std::optional<Request> request = captures_.request(relay)) send(session, Call::captures, *request);
  } else if (!fetches) {
    return;
  } else if (session.awaited && is_pending(session.awaited->message_id)) {
    session.ask_at = now + 200ms;
  } else if (session.window.is_open()) {
    session.awaited.reset();
    const auto request = measures_ ? measured_fetch_request : fetch_request;
    send(session, Call::fetch, request(relay, session.window, !session.is_rescan));
  } else {
    ask_for_window(session);
  }
}

void Source::ask_for_window(Session& session) {
  const auto now = Clock::now();
  // Rows that are loaded from a dump have xids that no window has. So all rows are looked at again now and then, while they are few.
  session.is_rescan = !session.window.end.empty() && session.rescan_at <= now && session.outstanding.pending() < 1000;
  if (session.is_rescan) session.window.end.clear();
  // The lease counts from a request, so it has to last for two waits. Nothing can be settled during a wait, so while Kafka has yet to
  // take a message, the waits begin short and double.
  Clock::duration wait = timeout_ / 3;
  if (session.outstanding.pending() > 0) wait = std::min(wait, now - session.fetched_at);
  const Clock::duration step = poll_interval(session);
  if (can_watch(session) && !session.window.end.empty() && wait > step)
    send(session, Call::await, await_request(definition.relay, session.window.end, wait, step));
  else
    send(session, Call::window, window_request(definition.relay, session.window.end));
}

// This check is all that keeps the source from deleting rows that were never sent. A row counts as published when the cursor of its lane
// has passed it, but a cursor also passes lapsed messages. A message lapses only after its lease has run out, and such a lease
// is never renewed. So if the lease still holds now, after the cursors were read, none of these rows has lapsed.
void Source::settle_under_lease(Session& session) {
  if (!shared::lease_of(definition.name.c_str()))
    throw Trouble(Code::source_unreachable, "the source did not answer within outbox.source_timeout");
  send(session, Call::settle, settle_request(definition.relay, session.outstanding.take_settled()));
}

// Each call costs the source about a third of a millisecond, most of it for waking up.
Clock::duration Source::poll_interval(const Session& session) {
  return 1ms * settings::source_poll_interval * (Clock::now() - session.fetched_at > 5s ? 3 : 1);
}

void Source::send(Session& session, Call call, const Request& request) {
  session.call = call;
  session.asked_at = Clock::now();
  session.link.send(request);
}

// An answer shows that the session had the source when the request was sent, and no more than that.
void Source::take(Session& session, const Answer& answer) {
  if (session.call == Call::take) return take_source(session, read_taken(answer));
  if (session.call == Call::count) return take_count(session, read_count(answer));
  if (!shared::renew_lease(entry_, session.asked_at + timeout_))
    throw Trouble(Code::source_unreachable, "the source did not answer within outbox.source_timeout");
  const auto now = Clock::now();
  // The source has released scheduled messages while it waited.
  if (session.call == Call::await)
    session.tidy_at =
        std::min(session.old_keys_at, now + std::min<Clock::duration>(5 * poll_interval(session), timeout_ / 4));
  if (session.call == Call::window || session.call == Call::await) return take_window(session, answer);
  if (session.call == Call::fetch) return take_chunk(session, answer);
  if (session.call == Call::captures) return captures_.take(answer, now - session.asked_at);
  if (session.call != Call::tidy) return;
  const Tidied tidied = read_tidied(answer);
  if (tidied.version) session.version = *tidied.version;
  // This call also keeps the lease while nothing is fetched. It gets slow where a long transaction keeps many dead rows.
  const auto pause = 5 * std::max(now - session.asked_at, poll_interval(session));
  session.tidy_at = now + (tidied.has_released ? 5ms : std::min<Clock::duration>(pause, timeout_ / 4));
  if (!may_grow_)
    set_state(SourceState::backing_off, Code::too_many_failed,
              "a million fetched messages are parked or dead, and nothing more is fetched until they are published or "
              "discarded: see outbox.failures");
}

void Source::take_source(Session& session, const Taken& taken) {
  if (taken.other_relay || taken.wait > 0ms) {
    const Clock::duration pause =
        std::min<Clock::duration>(taken.other_relay == definition.relay ? 250ms : 2s, timeout_ / 4);
    session.ask_at = Clock::now() + (taken.other_relay ? pause : std::min<Clock::duration>(pause, taken.wait));
    std::string reason = "it takes over when the last relay has stopped sending";
    if (taken.other_relay) reason = "another relay has this source: " + *taken.other_relay;
    if (taken.other_relay == definition.relay)
      return set_state(
          SourceState::backing_off, Code::source_refuses,
          "an earlier session of this relay still has the source. If that lasts, call pg_terminate_backend(" +
              std::to_string(taken.pid) + ") there");
    return set_state(SourceState::waiting, Code::other_relay, reason);
  }
  captures_.begin_session();
  session.first_id = next_log_id();
  shared::begin_lease(entry_, {session.first_id, session.asked_at + timeout_});
}

// Messages are stalled if two counts have the same oldest one, and the later count is no smaller: many messages may have one time. If
// this relay has fetched the oldest one, then it waits for Kafka or an operator, and other alerts say so.
void Source::take_count(const Session& session, const std::optional<Count>& count) {
  delay_count(session, false);
  if (!count || !IS_VALID_TIMESTAMP(count->counted_at)) return;
  const TimestampTz now = GetCurrentTimestamp();
  const std::int64_t fetched = oldest_fetched(session);
  const bool is_fetched = fetched != 0 && IS_VALID_TIMESTAMP(fetched) && fetched - USECS_PER_SEC <= count->since;
  const bool stalls =
      count->waiting > 0 && !is_fetched && count->since == stalled_.since && count->waiting >= stalled_.waiting;
  if (!stalls) stalled_ = {count->waiting, count->since, now};
  const TimestampTz since =
      count->waiting > 0 && IS_VALID_TIMESTAMP(count->since) ? count->since + (now - count->counted_at) : 0;
  status_.backlog = {count->waiting, since, stalls ? stalled_.counted_at : 0,
                     TimestampTzPlusMilliseconds(now, (count_at_ - Clock::now() + timeout_) / 1ms)};
}

// Behind a long transaction a count reads past many dead rows. Neither a slow count nor a refused one may hold up the messages.
void Source::delay_count(const Session& session, bool was_refused) {
  const auto now = Clock::now();
  const Clock::duration pause = was_refused ? 5min : std::min<Clock::duration>((now - session.asked_at) * 20, 5min);
  count_at_ = now + std::max<Clock::duration>(pause, timeout_);
}

void Source::take_window(Session& session, const Answer& answer) {
  const auto now = Clock::now();
  if (session.window.end.empty()) session.rescan_at = now + 1min;
  session.window = read_window(answer, std::move(session.window.end));
  session.clock_ahead =
      IS_VALID_TIMESTAMP(session.window.opened_at) ? session.window.opened_at - GetCurrentTimestamp() : 0;
  if (session.window.is_open()) return;
  session.ask_at = session.asked_at + poll_interval(session);
  set_running(session);
}

void Source::take_chunk(Session& session, const Answer& answer) {
  Chunk chunk = read_chunk(answer, session.window);
  if (can_watch(session) && captures_.must_ask_before(chunk.rows)) return;  // The rows are fetched again.
  const auto asked_at = session.asked_at;
  const std::int64_t before = std::exchange(session.window.after_id, chunk.reached_id);
  session.window.span = chunk.next_span;
  // The source works on the next request while this process appends.
  if (session.window.is_open()) ask(session);
  const Appending::Result result =
      append_chunk(chunk.rows, {definition.name, session.first_id, session.is_rescan}, session.outstanding);
  if (result.awaited) {
    session.window.after_id = before;
    if (!session.link.is_idle() && session.call == Call::fetch) session.call = Call::fetch_in_vain;
    session.awaited = outstanding_of(*result.awaited);
    session.ask_at = Clock::now() + 50ms;
    return set_state(SourceState::running, Code::earlier_messages,
                     "messages that were fetched before the last connection wait for the worker: see outbox.workers");
  }
  if (result.count > 0) session.fetched_at = Clock::now();
  status_.fetched += static_cast<std::int64_t>(result.count);
  if (!session.window.is_open() && session.window.few) session.ask_at = asked_at + poll_interval(session);
  // A rescan reads past all dead rows, which takes long behind a long transaction.
  if (session.window.seen.empty()) session.rescan_at += (Clock::now() - asked_at) * 100;
  set_running(session);
}

// The lease is left to run out: until then no other relay sends, and the workers can finish what they have.
void Source::back_off(Code code, const std::string& reason) {
  if (session_ && session_->first_id != 0 && Clock::now() - session_->began > 5s) connect_.at_once();
  connect_.later();
  session_.reset();
  set_state(SourceState::backing_off, code, reason);
  show();
}

void Source::set_running(const Session& session) {
  if (!is_newer(session.version)) return set_state(SourceState::running, Code::none, "");
  set_state(SourceState::running, Code::newer_source,
            "the source has version " + session.version + " of outbox-source.sql, and this relay has version " +
                sql_version + ": messages are fetched, but update the relay");
}

void Source::set_state(SourceState state, Code code, const std::string& reason) {
  if (state == status_.state && code == status_.code && reason == status_.reason) return;
  const char* name = definition.name.c_str();
  const char* why = reason.c_str();
  if (state != SourceState::connecting && (state != status_.state || code != status_.code))
    pg::call([=] {
      if (state == SourceState::running)
        ereport(LOG, (errmsg("outbox fetches from source \"%s\"", name)));
      else
        ereport(LOG, (errmsg("outbox does not fetch from source \"%s\": %s", name, why)));
    });
  if (state != status_.state) status_.since = GetCurrentTimestamp();
  status_.state = state;
  status_.code = code;
  pg::copy_text(status_.reason, why, sizeof status_.reason);
}

std::int64_t Source::oldest_fetched(const Session& session) {
  const std::int64_t oldest = session.outstanding.oldest();
  return oldest == 0 && session.awaited ? session.awaited->enqueued_at : oldest;
}

void Source::show() {
  const auto now = Clock::now();
  if (counts_.empty() || now - counts_.back().first >= 1s) counts_.emplace_back(now, status_.fetched);
  while (now - counts_.front().first > 6s) counts_.pop_front();
  const std::chrono::duration<double> span = std::max<Clock::duration>(now - counts_.front().first, 1s);
  status_.rate = static_cast<double>(status_.fetched - counts_.front().second) / span.count();
  const std::int64_t oldest = session_ ? oldest_fetched(*session_) : 0;
  status_.fresh_until = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), 2 * timeout_.count());
  status_.pending = session_ ? static_cast<std::int64_t>(session_->outstanding.pending()) : 0;
  status_.oldest = oldest != 0 && IS_VALID_TIMESTAMP(oldest) ? oldest - session_->clock_ahead : 0;
  shared::show_source(entry_, status_);
}

}  // namespace outbox::relay
