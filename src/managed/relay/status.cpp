// What operators see of a source: its state, what waits there, and how fast it is fetched.
#include <algorithm>

#include "base/pg/sql.hpp"
#include "base/pg/text.hpp"
#include "base/process/transaction.hpp"
#include "managed/relay/source.hpp"
#include "version.hpp"

namespace outbox::relay {

using namespace std::chrono_literals;
using shared::SourceState;

// Messages are stalled if two counts have the same oldest one, and the later count is no smaller: many messages may have one time. If
// this relay has fetched the oldest one, then it waits for Kafka or an operator, and other alerts say so.
void Source::take_count(const Session& session, const Count& count) {
  delay_count(session, false);
  if (!IS_VALID_TIMESTAMP(count.counted_at)) return;
  const TimestampTz now = GetCurrentTimestamp();
  const auto is_oldest = [&count](std::int64_t time) {
    return time != 0 && IS_VALID_TIMESTAMP(time) && time - USECS_PER_SEC <= count.since;
  };
  const bool is_fetched = is_oldest(oldest_fetched(session)) || is_oldest(session.outstanding.blocked().oldest());
  const bool stalls =
      count.waiting > 0 && !is_fetched && count.since == stalled_.since && count.waiting >= stalled_.waiting;
  if (!stalls) stalled_ = {count.waiting, count.since, now};
  const TimestampTz since =
      count.waiting > 0 && IS_VALID_TIMESTAMP(count.since) ? count.since + (now - count.counted_at) : 0;
  status_.backlog = {count.waiting, since, stalls ? stalled_.counted_at : 0,
                     TimestampTzPlusMilliseconds(now, (count_at_ - Clock::now() + timeout_) / 1ms)};
}

// Behind a long transaction a count reads past many dead rows. Neither a slow count nor a refused one may hold up the messages.
void Source::delay_count(const Session& session, bool was_refused) {
  const auto now = Clock::now();
  const Clock::duration pause = was_refused ? 5min : std::min<Clock::duration>((now - session.asked_at) * 20, 5min);
  count_at_ = now + std::max<Clock::duration>(pause, timeout_);
}

// Has the consumer process connect, also to a source that may read no topic: outcomes need none, and other subscriptions raise an alert.
void Source::note_subscriptions(bool has_any) {
  if (has_subscriptions_ == has_any) return;
  const process::Transaction transaction(true);
  pg::call([&] { pg::sql("SELECT outbox._note_source_in_need($1, $2)", definition.name.c_str(), has_any); });
  transaction.commit();
  has_subscriptions_ = has_any;
}

void Source::set_running(const Session& session) {
  const std::optional<Standbys::Shown> standbys = session.standbys.shown();
  if (standbys && standbys->waits)
    set_state(SourceState::backing_off, standbys->code, standbys->reason);
  else if (session.outstanding.room().is_exhausted(limits_))
    set_state(SourceState::backing_off, Code::too_many_failed,
              "the relay has far more parked messages and dead letters than it has room for, and nothing more is "
              "fetched until they are published or discarded: see outbox.failures");
  else if (!session.holds.empty())
    set_state(SourceState::running, Code::topics_held,
              "the messages of some topics stay at the source, and the others go on: see outbox.alerts");
  else if (standbys)
    set_state(SourceState::running, standbys->code, standbys->reason);
  else if (is_newer(session.version))
    set_state(SourceState::running, Code::newer_source,
              "the source has version " + session.version + " of the script, and this relay has version " +
                  sql_version + ": messages are fetched, but update the relay");
  else
    set_state(SourceState::running, Code::none, "");
}

void Source::set_state(SourceState state, Code code, const std::string& reason) {
  if (session_) session_->meeting.note_code(code);
  if (state == status_.state && code == status_.code && reason == status_.reason) return;
  const char* name = definition.name.c_str();
  const char* why = reason.c_str();
  const bool is_without_standby = shared::is_without_standby(code);
  if (state != SourceState::connecting &&
      (state != status_.state || code != status_.code || state == SourceState::backing_off))
    pg::call([=] {
      if (state == SourceState::running && (code == Code::topics_held || is_without_standby))
        ereport(LOG, (errmsg("outbox fetches from source \"%s\", but %s", name, why)));
      else if (state == SourceState::running)
        ereport(LOG, (errmsg("outbox fetches from source \"%s\"", name)));
      else
        ereport(LOG, (errmsg("outbox does not fetch from source \"%s\": %s", name, why)));
    });
  // The alerts of these codes count from there.
  if (state != status_.state || ((state == SourceState::waiting || is_without_standby) && code != status_.code)) {
    status_.since = GetCurrentTimestamp();
    if (keeps_rules()) rules_.look_if_files_wait();
  }
  status_.state = state;
  status_.code = code;
  pg::copy_text(status_.reason, why, sizeof status_.reason);
}

std::int64_t Source::oldest_fetched(const Session& session) {
  const std::int64_t oldest = session.outstanding.oldest();
  return oldest == 0 && session.awaited ? session.awaited->enqueued_at : oldest;
}

// The few rows of an ordinary window are here a moment later.
bool Source::is_behind(const Session& session) const {
  return session.first_id != 0 &&
         (session.holds.is_unstored() || session.outstanding.blocked().is_unstored() ||
          (session.window.is_open() && !session.window.few) || !session.outstanding.has_room(limits_));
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
  status_.oldest = oldest != 0 && IS_VALID_TIMESTAMP(oldest) ? plausible_time(oldest) - session_->clock_ahead : 0;
  status_.is_behind = session_ && is_behind(*session_);
  if (session_ && (session_->scanned_at || session_->is_with_other_relay)) {
    const Clock::duration ago = session_->outstanding.is_all_settled() ? 0s : now - session_->outstanding.noted_until();
    status_.settled_until = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), -(ago / 1ms));
  }
  shared::show_source(entry_, status_);
}

}  // namespace outbox::relay
