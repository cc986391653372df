#include "managed/relay/inbox/inbox_link.hpp"

#include <algorithm>

#include "base/pg/sql.hpp"
#include "base/process/transaction.hpp"
#include "base/shared/sources.hpp"
#include "managed/relay/inbox/remote_subscription.hpp"
#include "receive/fetch/arguments.hpp"

namespace outbox::relay {

using namespace std::chrono_literals;

InboxLink::InboxLink(Definition wanted, const Sockets& sockets)
    : definition(std::move(wanted)),
      address(definition.address()),
      sockets_(sockets),
      timeout_(definition.timeout_ms) {}

template <class Work>
void InboxLink::guarded(Work work) {
  try {
    work();
  } catch (const Trouble& trouble) {
    take_trouble(trouble);
  } catch (const pg::ErrorInFlight&) {
    char text[400];
    pg::error_message(text, sizeof text, nullptr);
    pg::recover(false);
    back_off(printable(text));
  }
}

// A batch that the source has failed leaves the connection as it was, so the other subscriptions go on.
void InboxLink::take_trouble(const Trouble& trouble) {
  const bool is_of_batch =
      trouble.error && session_ && (session_->call == Call::store || session_->call == Call::answers);
  const char* sqlstate = is_of_batch ? PQresultErrorField(trouble.error.get(), PG_DIAG_SQLSTATE) : nullptr;
  if (!sqlstate) return back_off(trouble.what());
  // The words of an error in a batch can quote a record, and must not reach alerts.
  const std::string reason = "a batch has failed with SQLSTATE " + printable(sqlstate) + ", see the log of the source";
  if (session_->call != Call::store || trouble.code != Code::source_refuses) return back_off(reason);
  if (RemoteSubscription* failed = std::exchange(session_->asking, nullptr)) failed->take_failure(reason);
}

void InboxLink::receive() {
  static std::uint64_t connections = 0;
  if (!session_ && (!definition.options || !connect_.due())) return;
  guarded([this] {
    if (!session_) {
      session_ = std::make_unique<Session>(sockets_, *definition.options, timeout_);
      connection_ = ++connections;
    }
    step(*session_);
  });
}

void InboxLink::step(Session& session) {
  if (!session.greeting.is_done()) {
    session.greeting.step(session.link);
    session.address.postpone();
    return;
  }
  if (const Answer reply = session.link.step()) take(session, reply);
  session.address.step(session.greeting.found().server);
}

void InboxLink::take(Session& session, const Answer& reply) {
  const Clock::duration took = Clock::now() - session.asked_at;
  if (session.call == Call::list) return take_list(session, read_listed(reply));
  if (session.call == Call::figures) {
    const Figures figures = read_figures(reply);
    session.figures_at = Clock::now() + (figures.has_old_ids ? std::max<Clock::duration>(4 * took, 1s)
                                                             : std::clamp<Clock::duration>(50 * took, 3s, 30s));
    // A batch that fails each time must not end its own alert by a new connection.
    if (Clock::now() > session.began + 2 * timeout_) trouble_.clear();
    return note(figures);
  }
  if (session.call == Call::answers) return session.answers.take(read_tended_answers(reply), took);
  if (!session.asking) return;
  if (session.call == Call::tend) return session.asking->take_tended(read_tended(reply), took);
  session.asking->take_stored(read_stored(reply));
}

// The source takes a session that has ever read for it as a sign that it is read. So that session ends when another relay takes over.
void InboxLink::take_list(Session& session, std::optional<std::vector<Listed>> listed) {
  session.list_at = Clock::now() + std::min<Clock::duration>(1s, timeout_ / 4);
  if (!listed && session.is_ours) throw Trouble(Code::other_relay, "");
  session.is_ours = listed.has_value();
  if (!listed) {
    trouble_.clear();
    return note(Figures{});
  }
  has_changed_ |= *listed != listed_;
  listed_ = std::move(*listed);
}

void InboxLink::list_soon() {
  if (session_) session_->list_at = std::min(session_->list_at, Clock::now() + 50ms);
}

void InboxLink::send() {
  if (session_ && session_->greeting.is_done() && session_->link.is_idle()) guarded([this] { ask(*session_); });
}

void InboxLink::ask(Session& session) {
  const auto now = Clock::now();
  if (session.list_at <= now) {
    // The source has the name of a relay as soon as that gets its lock, although a fitter one may still come and take it.
    const bool stands_back = shared::stands_back_from(definition.name.c_str());
    return send(session, Call::list, list_request(stands_back ? "" : definition.relay, timeout_));
  }
  if (!session.is_ours) return;
  const auto due =
      std::ranges::find_if(session.subscriptions, [now](const auto* one) { return one->tend_at() <= now; });
  if (session.figures_at <= now) return send(session, Call::figures, figures_request());
  // With a backlog the answers are always due, so they take turns with the subscriptions.
  session.was_for_answers =
      session.answers.next() <= now && (due == session.subscriptions.end() || !session.was_for_answers);
  if (session.was_for_answers) return send(session, Call::answers, session.answers.request(address));
  if (due == session.subscriptions.end()) return;
  RemoteSubscription* subscription = *due;
  std::rotate(session.subscriptions.begin(), std::next(due), session.subscriptions.end());
  send(session, Call::tend, subscription->begin_tending(), subscription);
}

void InboxLink::send(Session& session, Call call, const Request& request, RemoteSubscription* asking) {
  session.call = call;
  session.asking = asking;
  session.asked_at = Clock::now();
  session.link.send(request);
}

Clock::time_point InboxLink::ask_at(const Session& session) {
  Clock::time_point at =
      session.is_ours ? std::min({session.list_at, session.figures_at, session.answers.next()}) : session.list_at;
  for (const RemoteSubscription* subscription : session.subscriptions) at = std::min(at, subscription->tend_at());
  return at;
}

Clock::time_point InboxLink::next() const {
  if (has_changed_) return {};
  if (!session_) return definition.options ? connect_.at() : Clock::time_point::max();
  const Session& session = *session_;
  if (!session.greeting.is_done()) return session.greeting.next(session.link);
  return std::min(session.address.next(), session.link.is_idle() ? ask_at(session) : session.link.next());
}

void InboxLink::add(RemoteSubscription* subscription) {
  if (session_) session_->subscriptions.push_back(subscription);
}

void InboxLink::remove(RemoteSubscription* subscription) {
  if (!session_) return;
  std::erase(session_->subscriptions, subscription);
  if (session_->asking == subscription) session_->asking = nullptr;
}

// Batches and the other requests take turns, so that neither kind starves the other.
bool InboxLink::may_store(const RemoteSubscription* subscription) const {
  return session_ && session_->link.is_idle() && std::ranges::count(session_->subscriptions, subscription) > 0 &&
         (session_->call != Call::store || ask_at(*session_) > Clock::now());
}

void InboxLink::store(RemoteSubscription* subscription, const Request& batch) {
  guarded([&] { send(*session_, Call::store, batch, subscription); });
}

SourceAnswers* InboxLink::answers_for(const RemoteSubscription* subscription) {
  return session_ && std::ranges::count(session_->subscriptions, subscription) > 0 ? &session_->answers : nullptr;
}

void InboxLink::back_off(const std::string& reason) {
  if (session_ && session_->is_ours && Clock::now() - session_->began > 5s) connect_.at_once();
  connect_.later();
  session_.reset();
  has_changed_ |= !listed_.empty();
  listed_.clear();
  trouble_ = reason;
  note(std::nullopt);
}

// The figures count as fresh for a minute, so they are stored again before that.
void InboxLink::note(const std::optional<Figures>& figures) {
  static pg::Statement store{"SELECT outbox._note_source_inboxes($1, $2, $3, $4), outbox._note_source_answers($1, $5)"};
  std::string all = (figures ? figures->figures + figures->problems + figures->answers : "?") + trouble_;
  if (all == noted_ && Clock::now() < note_again_at_) return;
  const process::Transaction transaction(true);
  pg::call([&] {
    const auto json = [&](std::string Figures::*part) {
      return consume::bytea_of(figures ? std::optional<std::string_view>((*figures).*part) : std::nullopt);
    };
    store(definition.name.c_str(), json(&Figures::figures), json(&Figures::problems), trouble_.c_str(),
          json(&Figures::answers));
  });
  transaction.commit();
  noted_ = std::move(all);
  note_again_at_ = noted_.empty() ? Clock::time_point::max() : Clock::now() + 20s;
  if (!trouble_.empty() || (figures && !figures->problems.empty())) consume::tell_of_failure();
}

}  // namespace outbox::relay
