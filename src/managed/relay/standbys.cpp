#include "managed/relay/standbys.hpp"

#include <algorithm>
#include <array>

#include "managed/relay/wire.hpp"

namespace outbox::relay {

using namespace std::chrono_literals;

namespace {

// Its own commit must not wait for a synchronous standby that is away.
constexpr const char* way_out =
    " To wait for no standby, run there: SET synchronous_commit = local; "
    "UPDATE outbox.settings SET wait_for_standbys = 'off' WHERE one_row;";

// The commit has no timeout, so only TCP notices that its server is gone.
Options with_keepalives(Options options) {
  for (const char* name : {"keepalives_idle", "keepalives_interval", "keepalives_count"})
    options.try_emplace(name, "3");
  return options;
}

}  // namespace

void Standbys::begin_waiting() {
  since_ = Clock::now();
  has_looked_ = has_committed_ = false;
  look_soon();
}

Request Standbys::request(const std::string& relay) { return {"SELECT outbox._look_at_standbys($1)", {{relay}}}; }

void Standbys::take(const Answer& answer) {
  constexpr std::array<std::string_view, 6> words{"safe", "synchronous", "behind", "awaited", "gone", "unseen"};
  const std::string text = printable(Fields(answer, 0, 1).word());
  const std::size_t end = std::min(text.find(' '), text.size());
  const auto* word = std::ranges::find(words, text.substr(0, end));
  if (word == words.end()) refuse_answer();
  verdict_ = static_cast<Verdict>(word - words.begin());
  owner_ = text.substr(end);
  has_looked_ = true;
  if (verdict_ == Verdict::safe || verdict_ == Verdict::gone) since_.reset();
  const bool is_lasting = verdict_ == Verdict::gone || verdict_ == Verdict::unseen || verdict_ == Verdict::awaited;
  const auto now = Clock::now();
  if (!since_)
    look_at_ = is_lasting ? now + timeout_ : Clock::time_point::max();
  else if (verdict_ == Verdict::synchronous)
    look_at_ = now + 500ms;  // for a change of the settings
  else
    look_at_ = now + std::clamp<Clock::duration>((now - *since_) / 4, 500us, 250ms);
}

void Standbys::step(const std::string& server) {
  if (!link_ && (!needs_commit() || Clock::now() < connect_at_)) return;
  try {
    if (!link_) link_.emplace(sockets_, with_keepalives(options_), timeout_);
    step_link(*link_, server);
  } catch (const Trouble& trouble) {
    // An idle connection may have been ended, which is no reason for a pause.
    connect_at_ = Clock::now() + (needs_commit() ? 1s : 0s);
    trouble_ = trouble.what();
    link_.reset();
    is_greeted_ = has_committed_ = false;
  }
}

void Standbys::step_link(Link& link, const std::string& server) {
  if (!is_greeted_) {
    const std::optional<Greeted> greeted = greet(link);
    if (!greeted) return;
    // After a failover the address leads to a server that lacks these rows, and whose standbys would confirm at once.
    if (greeted->server != server) throw Trouble(Code::source_unreachable, "it has reached another server");
    link.set_timeout(24h);
    is_greeted_ = true;
    trouble_.clear();
  }
  // A commit whose wait was cancelled succeeds, with a warning.
  if (link.step() && !link.take_notice(Link::warning) && has_committed_) since_.reset();
  if (!link.is_idle()) return;
  has_committed_ = needs_commit();
  if (has_committed_) link.send({"SELECT outbox._commit_on_standbys()", {}});
}

Clock::time_point Standbys::next_step() const {
  if (link_) return link_->next();
  return needs_commit() ? connect_at_ : Clock::time_point::max();
}

std::optional<Standbys::Shown> Standbys::shown() const {
  const bool waits = since_ && Clock::now() >= *since_ + 1s;
  if (verdict_ == Verdict::gone)
    return Shown{Code::standby_gone,
                 "its last standby has gone or is too far behind, so messages are published without one, and a "
                 "failover can lose their rows"};
  if (verdict_ == Verdict::unseen)
    return Shown{Code::standby_unseen,
                 "messages wait, since it has a standby whose position its owner cannot see, and a failover could lose "
                 "their rows. Run there: GRANT pg_monitor TO" +
                     owner_ + ';' + way_out,
                 waits};
  if (!waits) return std::nullopt;
  std::string why = "no standby of the source has confirmed their commits, which is awaited for 30 seconds";
  if (verdict_ == Verdict::awaited) why = "the last one of the source has gone, and is awaited for 30 seconds";
  if (verdict_ == Verdict::synchronous)
    why = trouble_.empty() ? "the synchronous standby of the source has not confirmed their commits"
                           : "that needs a further connection to the source, which fails: " + trouble_.substr(0, 200);
  return Shown{Code::waiting_for_standby, "messages wait for a standby: " + why + '.' + way_out, true};
}

}  // namespace outbox::relay
