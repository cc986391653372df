// How a source is fetched from: window by window, and each window chunk by chunk.
#include <algorithm>

#include "managed/relay/checks.hpp"
#include "managed/relay/source.hpp"
#include "settings.hpp"

namespace outbox::relay {

using namespace std::chrono_literals;
using shared::SourceState;

bool Source::may_fetch(const Session& session) const {
  return !leaving_ && !session.yielding && !session.standbys.is_waiting() && rules_.allow_fetching() &&
         session.outstanding.has_room(limits_);
}

void Source::fetch(Session& session) {
  if (session.awaited && is_pending(session.awaited->message_id)) {
    session.ask_at = Clock::now() + 200ms;
  } else if (session.window.is_open()) {
    session.awaited.reset();
    const auto request = measures_ ? measured_fetch_request : fetch_request;
    send(session, Call::fetch, request(definition.relay, session.window, !session.is_rescan));
  } else {
    session.is_release |= session.holds.release([&](std::string_view topic) {
      if (session.guard.lacks_rule_for(topic) || rules_.is_awaited_by(topic)) return Lack::rule;
      return session.outstanding.room().is_still_taken_by(hash_of_topic(topic), limits_) ? Lack::room : Lack::nothing;
    });
    if (!tell_source(session) && !ask_for_released(session)) ask_for_window(session);
  }
}

// Rows that are loaded from a dump have xids that no window has. So all rows are looked at again now and then, while they
// are few.
void Source::ask_for_window(Session& session) {
  const auto now = Clock::now();
  BlockedKeys& blocked = session.outstanding.blocked();
  session.released.clear();
  if (blocked.needs_all_rows(session.is_release)) {
    blocked.clear();
    session.is_release = true;
    session.window.end.clear();
  }
  const bool are_few = session.outstanding.pending() < 1000 && session.holds.empty() && !blocked.has_left_rows();
  session.is_rescan = !session.window.end.empty() && !session.is_release && session.rescan_at <= now && are_few;
  if (session.is_rescan) session.window.end.clear();
  if (session.is_release) session.before_release = session.outstanding.source_ids();
  if (may_poll(session)) return send(session, Call::poll, poll_request(definition.relay, session.window.end));
  const Clock::duration wait = longest_wait(session);
  const Clock::duration step = poll_interval(session);
  if (!session.window.end.empty() && wait > step && !blocked.has_rows_to_release())
    send(session, Call::await, await_request(definition.relay, session.window.end, wait, step));
  else
    send(session, Call::window, window_request(definition.relay, session.window.end));
}

// The lease counts from a request, so it has to last for two waits. Nothing can be settled during a wait, so while Kafka has yet to
// take a message, the waits begin short and double. Nor can rules be saved, or the inboxes be handed over, so only a keeper
// that has nothing to do, and no dead letter, saves the traffic of short waits.
Clock::duration Source::longest_wait(const Session& session) const {
  const auto now = Clock::now();
  const bool is_quiet = has_subscriptions_ == false && now > std::max(session.fetched_at, rules_.changed_at()) + 10s;
  const bool is_awaited = (keeps_rules() && !is_quiet) || session.outstanding.slow() > 0;
  const Clock::duration wait = std::min<Clock::duration>(timeout_ / 3, is_awaited ? 1s : 4s);
  return session.outstanding.pending() > 0 ? std::min(wait, now - session.fetched_at) : wait;
}

// Each call costs the source about a third of a millisecond, most of it for waking up.
Clock::duration Source::poll_interval(const Session& session) {
  return 1ms * settings::source_poll_interval * (Clock::now() - session.fetched_at > 5s ? 3 : 1);
}

// Messages come, and the next window is likely to be a small one.
bool Source::may_poll(const Session& session) const {
  const auto now = Clock::now();
  return !session.window.end.empty() && !session.is_release && session.poll_from <= now &&
         now < session.fetched_at + 100ms;
}

// Only a poll is cheap enough to come more often. A lone message is followed by just a few.
Clock::duration Source::round_interval(const Session& session) const {
  const bool is_busy = may_poll(session) && Clock::now() < session.fetched_at + 20ms;
  return busy_interval_ > 0s && is_busy ? busy_interval_ : poll_interval(session);
}

void Source::take_polled(Session& session, Answer answer) {
  auto polled = read_polled(answer, session.window.end);
  if (!polled) {
    session.poll_from = Clock::now() + 1s;
    return;
  }
  take_window(session, std::move(polled->first));
  if (session.window.is_open()) take_rows(session, std::move(polled->second), std::move(answer));
}

void Source::take_rows(Session& session, Chunk chunk, Answer answer) {
  const bool has_standbys = session.link.take_notice(Link::standbys);
  if (!has_standbys || std::exchange(session.window.was_awaited, true)) return take_chunk(session, std::move(chunk));
  session.standbys.begin_waiting();
  session.unreplicated = {std::move(answer), std::move(chunk), session.asked_at, Clock::now() + 100ms};
}

// True if nothing else may be asked now.
bool Source::ask_for_standbys(Session& session) {
  const auto now = Clock::now();
  if (session.unreplicated && (!session.standbys.is_waiting() || session.unreplicated->kept_until <= now)) {
    Unreplicated rows = std::move(*session.unreplicated);
    session.unreplicated.reset();
    session.asked_at = rows.asked_at;
    if (may_fetch(session)) take_chunk(session, std::move(rows.chunk));
    if (!session.link.is_idle()) return true;
  }
  if (session.standbys.look_at() > now) return session.unreplicated.has_value();
  if (leaving_)
    session.standbys.stop_looking();
  else
    send(session, Call::standbys, Standbys::request(definition.relay));
  return !session.link.is_idle() || session.unreplicated;
}

void Source::take_window(Session& session, Window window) {
  const auto now = Clock::now();
  if (session.window.end.empty()) session.rescan_at = now + 1min;
  session.window = std::move(window);
  session.clock_ahead =
      IS_VALID_TIMESTAMP(session.window.opened_at) ? session.window.opened_at - GetCurrentTimestamp() : 0;
  if (session.window.is_open()) return;
  session.ask_at = session.asked_at + round_interval(session);
  end_window(session);
  set_running(session);
}

bool Source::must_fetch_again(Session& session, const Chunk& chunk) {
  if (keeps_rules() && rules_.next() <= Clock::now()) return true;
  if (!captures_.must_ask_before(chunk.rows)) return false;
  session.ask_at = captures_.rested_at();
  return true;
}

void Source::take_chunk(Session& session, Chunk chunk) {
  if (must_fetch_again(session, chunk)) return;
  session.guard.note_topics(chunk.rows);
  const auto asked_at = session.asked_at;
  const std::int64_t before = std::exchange(session.window.after_id, chunk.reached_id);
  session.window.span = chunk.next_span;
  // The source works on the next request while this process appends.
  if (session.window.is_open()) ask(session);
  const Appending::Result result = append(session, chunk, [&session](const SourceRow& row) {
    return session.is_rescan || std::ranges::binary_search(session.before_release, row.id);
  });
  if (result.awaited) {
    session.window.after_id = before;
    if (!session.link.is_idle() && session.call == Call::fetch) session.call = Call::fetch_in_vain;
    session.awaited = outstanding_of(*result.awaited);
    session.ask_at = Clock::now() + 50ms;
    return set_state(SourceState::running, Code::earlier_messages,
                     "messages that were fetched before the last connection wait for the worker: see outbox.workers");
  }
  if (!session.window.is_open() && session.window.few) session.ask_at = asked_at + round_interval(session);
  // A rescan reads past all dead rows, which takes long behind a long transaction.
  if (session.window.seen.empty()) session.rescan_at += (Clock::now() - asked_at) * 100;
  if (!session.window.is_open()) end_window(session);
  set_running(session);
}

// One chunk of the rows that a block has left takes turns with one window, so the other keys wait for no more than that.
// The release of a held topic comes first, since it may bring earlier rows of the same keys.
bool Source::ask_for_released(Session& session) {
  const BlockedKeys& blocked = session.outstanding.blocked();
  if (!blocked.has_rows_to_release() || !session.released.empty() || session.is_release ||
      blocked.needs_all_rows(false))
    return false;
  session.released = blocked.next_to_release(2000);
  std::vector<std::int64_t> ids(session.released.size());
  std::ranges::transform(session.released, ids.begin(), &BlockedKeys::Row::id);
  send(session, Call::fetch_released, fetch_by_ids_request(definition.relay, ids));
  return true;
}

// The standbys had these rows when their window was taken.
void Source::take_released(Session& session, Chunk chunk) {
  if (must_fetch_again(session, chunk)) return;
  const auto end = std::ranges::upper_bound(session.released, chunk.reached_id, {}, &BlockedKeys::Row::id);
  session.outstanding.blocked().release({session.released.begin(), end});
  if (append(session, chunk, [](const SourceRow&) { return true; }).awaited)
    throw Trouble(Code::error, "a message that has waited at the source is in the relay already; it is fetched again");
}

Appending::Result Source::append(Session& session, Chunk& chunk, std::function<bool(const SourceRow&)> is_outstanding) {
  session.outstanding.before_fetching(limits_);
  const auto leaves = [&](const SourceRow& row, bool needs_room) { return leaves_at_source(session, row, needs_room); };
  const Appending::Result result = append_chunk(
      chunk.rows, {definition.name, session.first_id, std::move(is_outstanding), leaves}, session.outstanding);
  if (result.count > 0) {
    session.fetched_at = Clock::now();
    session.address.postpone();
  }
  status_.fetched += static_cast<std::int64_t>(result.count);
  return result;
}

// Once a row of a topic is left, so are all later ones, or they would overtake it. A row whose topic is illegal becomes a
// dead letter of another topic.
bool Source::leaves_at_source(Session& session, const SourceRow& row, bool needs_room) const {
  if (session.holds.has(row)) return true;
  const bool lacks_room = needs_room && session.outstanding.room().is_taken_by(hash_of_topic(row.topic), limits_);
  const bool is_guarded = session.guard.lacks_rule_for(row.topic);
  if ((!lacks_room && !is_guarded && rules_.unusable() == 0) || !has_legal_topic(row)) return false;
  const bool lacks_rule = is_guarded || rules_.is_awaited_by(row.topic);
  if (!lacks_room && !lacks_rule) return false;
  session.holds.add(row, lacks_rule ? Lack::rule : Lack::room);
  return true;
}

void Source::end_window(Session& session) {
  session.holds.store(definition.name);
  session.outstanding.store_blocked(definition.name);
  if (session.outstanding.blocked().has_rows_to_release()) session.ask_at = {};
  session.is_release = false;
  session.before_release = std::vector<std::int64_t>();
  if (session.scanned_at) return;
  session.scanned_at = Clock::now();
  session.outstanding.look_soon();
}

}  // namespace outbox::relay
