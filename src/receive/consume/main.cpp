// A consumer process of one database: gives its share of the subscriptions and watched groups their turns.
// It holds no lane, so a function of the users holds up no message. The launcher keeps it running
// while maintenance says that there is work for it. C++ code.
#include <sys/resource.h>

#include <algorithm>
#include <map>
#include <set>
#ifdef __GLIBC__
#include <malloc.h>
#endif

#include "base/net/wake.hpp"
#include "base/pg/sql.hpp"
#include "base/process/job.hpp"
#include "base/process/kafka_log.hpp"
#include "base/process/retry.hpp"
#include "base/process/transaction.hpp"
#include "receive/ack/compensations.hpp"
#include "receive/ack/outcome/outcomes.hpp"
#include "receive/call/crash_mark.hpp"
#include "receive/call/lock_wait.hpp"
#include "receive/consume/crew.hpp"
#include "receive/consume/definitions.hpp"
#include "receive/consume/local_subscription.hpp"
#include "receive/consume/marks.hpp"
#include "receive/consume/sources.hpp"
#include "receive/consume/turns.hpp"
#include "receive/consume/wait.hpp"
#include "write/log/other_server.hpp"
#include "write/log/situation.hpp"

extern "C" PGDLLEXPORT void outbox_consumer_main(Datum argument);

namespace outbox::consume {

namespace {

using namespace std::chrono_literals;
using shared::WorkerState;

// Everything is announced but files of certificates that change.
constexpr auto reload_interval = 30s;

class WatchedGroup final : public Reader {
 public:
  using Reader::Reader;

 private:
  State note(const Answer& offsets, const kafka::Health& health) override {
    static pg::Statement note{"SELECT outbox._note_group($1::uuid, $2::jsonb, $3)"};
    const std::string answer = to_json(offsets);
    pg::call([&] { note(definition.version.c_str(), answer.c_str(), health.reason.c_str()); });
    const bool lags = std::ranges::any_of(offsets, [](const auto& partition) {
      return (partition.committed < 0 ? partition.first : partition.committed) != partition.end;
    });
    return lags ? State::stalled : State::idle;
  }
};

// Lifetime: the process.
class Consumers final : public process::Job {
 public:
  explicit Consumers(const process::Place& place) : place_(place), turns_(place.slot, wake_.write_end()) {}

  bool turn(bool woken) override;
  [[nodiscard]] long sleep_ms() const override;
  [[nodiscard]] int wake_fd() const override { return sources_->wake_fd(); }
  void back_off(const char* why) override;
  [[nodiscard]] bool says(const char* why) const override { return error_ == why; }

 private:
  void turn_readers();
  [[nodiscard]] Clock::time_point reload_at() const;
  void reload();
  void take_share();
  void add(Definition definition);
  void answer_waits();
  void store_ends();
  void forget_old();

  process::Place place_;
  net::WakePipe wake_;
  std::unique_ptr<Sources> sources_ = open_sources(wake_.read_end(), wake_.write_end());
  std::vector<Definition> definitions_;  // of all consumer processes
  std::vector<Definition> of_sources_;   // of this one
  Crew crew_;                            // for which readers_ is the share
  std::vector<std::unique_ptr<Reader>> readers_;
  std::set<std::shared_ptr<kafka::AskingClient>> asking_clients_;  // of the readers
  Turns turns_;
  const bool is_first_ = place_.process == shared::place_of(shared::Role::consumer);
  Marks marks_{is_first_};
  ReadAnswers read_answers_{readers_};
  Outcomes outcomes_;
  Compensations compensations_;
  Clock::duration last_batch_{};
  Clock::time_point reloaded_at_{};
  bool reload_now_ = false;
  Clock::time_point forget_at_{};
  process::Retry after_error_{250ms, 30s};
  std::string error_;
};

bool Consumers::turn(bool) {
  wake_.drain();
  if (sources_->receive()) reload_now_ = true;
  if (!after_error_.due()) return true;
  if (reload_at() <= Clock::now()) reload();
  take_share();
  answer_waits();
  turns_.receive();
  turn_readers();
  store_ends();
  const auto began = Clock::now();
  turns_.run_batch();
  last_batch_ = Clock::now() - began;
  sources_->send();
  turns_.share_memory();  // those that it lets in start their partitions at once, in the next turn
  marks_.turn(readers_);
  outcomes_.turn(read_answers_);
  compensations_.turn(read_answers_);
  if (!readers_.empty() && forget_at_ <= Clock::now()) forget_old();
  after_error_.at_once();
  return true;
}

// The answers for hundreds of readers come at once, and their transactions would hold up a record. So they get a share of the time, and
// the next turn goes on where this one has stopped.
void Consumers::turn_readers() {
  const auto until = Clock::now() + std::max<Clock::duration>(10ms, last_batch_ / 2);
  for (const auto& client : asking_clients_) process::write_kafka_log(client->consumer().poll());
  std::ptrdiff_t served = 0;
  for (const auto& reader : readers_) {
    const bool in_time = Clock::now() < until;
    reader->turn(in_time);
    served += in_time ? 1 : 0;
  }
  std::rotate(readers_.begin(), readers_.begin() + served, readers_.end());
  for (const auto& client : asking_clients_) client->send();
}

// A reload reads all subscriptions, and a copy announces its mirrors one by one. So with many of them it waits a little.
// Meanwhile a subscription that was changed runs no batch, since it has another version.
Clock::time_point Consumers::reload_at() const {
  if (reload_now_) return {};
  const std::chrono::milliseconds pause(definitions_.size());
  return reloaded_at_ + (process::control_changed ? pause : reload_interval);
}

void Consumers::reload() {
  process::control_changed = false;
  reloaded_at_ = Clock::now();
  const process::Transaction transaction(true);
  process::watched_table = pg::call([] { return pg::relation_oid("_segment"); });
  process::watched_topics = pg::call([] { return pg::relation_oid("_topic"); });
  log::Catalogs found = pg::call([] { return log::read_catalogs(); });
  found.paused = false;  // outbox.pause() is about publishing
  found.has_other_server = pg::call([] { return log::has_other_server(); });
  const log::Situation situation = log::situation_of(found);
  const bool works = found.extension && situation.may_publish();
  StoredStates states;
  KafkaServers servers;
  definitions_ = works ? read_definitions(states, servers) : std::vector<Definition>{};
  // A source has one link, so all of its subscriptions are in the first process.
  of_sources_ = sources_->reload(works && is_first_ ? std::optional(found.generation) : std::nullopt, servers);
  reload_now_ = false;
  for (const auto& reader : readers_) reader->note_stored_state(states[reader->definition.version]);
  marks_.set_needed(std::ranges::any_of(definitions_, [](const auto& one) { return one.name.ends_with("._tables"); }));
  outcomes_.set_needed(works && pg::call([] { return pg::has_row("_outcome_subscription"); }));
  compensations_.set_needed(works && pg::call([] { return pg::has_row("_missing_ack_handler"); }));
  crew_ = {};
  transaction.commit();
  if (works) crash_mark::note_last_crash();
  error_.clear();
  shared::set_worker_state(place_.slot, situation.state, situation.code, situation.reason.c_str());
}

void Consumers::take_share() {
  Crew crew(place_);
  if (crew == crew_) return;
  crew_ = std::move(crew);
  std::vector<Definition> wanted = crew_.share_of(definitions_);
  wanted.insert(wanted.end(), of_sources_.begin(), of_sources_.end());
  std::map<std::string, const Definition*> missing;  // by version
  for (const Definition& definition : wanted) missing[definition.version] = &definition;
  std::erase_if(readers_, [&](const auto& reader) {
    const auto same = missing.find(reader->definition.version);
    const bool stays = same != missing.end() && *same->second == reader->definition;
    if (stays)
      missing.erase(same);
    else
      turns_.remove(reader.get());
    return !stays;
  });
  for (Definition& definition : wanted)
    if (missing.contains(definition.version)) add(std::move(definition));
  std::erase_if(asking_clients_, [this](const auto& client) {
    return std::ranges::count(readers_, client, &Reader::asking_client) == 0;
  });
}

// The subscriptions of a Kafka server ask through one client. A group's name is an option of its client.
void Consumers::add(Definition definition) {
  const auto sibling = std::ranges::find_if(readers_, [&definition](const auto& reader) {
    const Definition& other = reader->definition;
    const bool is_group = definition.kind == Kind::group;
    return (other.kind == Kind::group) == is_group && (!is_group || other.name == definition.name) &&
           other.properties == definition.properties && other.files == definition.files;
  });
  auto client =
      sibling != readers_.end()
          ? (*sibling)->asking_client()
          : std::make_shared<kafka::AskingClient>(
                definition.properties, definition.kind == Kind::group ? definition.name : "", wake_.write_end());
  asking_clients_.insert(client);
  if (definition.kind == Kind::group) {
    readers_.push_back(std::make_unique<WatchedGroup>(std::move(definition), std::move(client)));
    return;
  }
  std::unique_ptr<Subscription> subscription =
      definition.source.empty()
          ? std::make_unique<LocalSubscription>(std::move(definition), std::move(client), wake_.write_end())
          : sources_->open(std::move(definition), std::move(client));
  if (!subscription) return;
  turns_.add(subscription.get());
  readers_.push_back(std::move(subscription));
}

void Consumers::answer_waits() {
  if ((pg_atomic_fetch_and_u32(&place_.slot->told, ~told_of_marks) & told_of_marks) != 0) marks_.wake();
  if (readers_.empty() || (pg_atomic_fetch_and_u32(&place_.slot->told, ~told_of_wait) & told_of_wait) == 0) return;
  const process::Transaction transaction(true);
  const std::uint64_t request = pg::call([] { return pg::sql("SELECT outbox._begin_request()")[0].xid8(1); });
  transaction.commit();
  for (const auto& reader : readers_)
    if (reader->definition.source.empty()) reader->request_ends(request);
}

void Consumers::store_ends() {
  if (std::ranges::none_of(readers_, &Reader::has_ends)) return;
  const process::Transaction transaction(true);
  for (const auto& reader : readers_)
    if (reader->has_ends() && reader->store_ends()) marks_.check_soon();
  transaction.commit();
}

void Consumers::forget_old() {
  forget_at_ = Clock::now() + 10s;
#ifdef __GLIBC__
  malloc_trim(0);  // what a backlog has taken goes back to the system
#endif
  const process::Transaction transaction(true);
  if (pg::call([] { return pg::sql("SELECT outbox._forget_consumed()")[0].boolean(1); })) forget_at_ = {};
  transaction.commit();
}

long Consumers::sleep_ms() const {
  const auto now = Clock::now();
  Clock::time_point wake =
      std::min({reload_at(), sources_->next(), turns_.next(), marks_.next(), outcomes_.next(), compensations_.next()});
  if ((pg_atomic_read_u32(&place_.slot->told) & told_of_marks) != 0) wake = now;
  if (settings::consumers_per_database > 1) wake = std::min(wake, now + 1s);  // nobody tells of a long call
  for (const auto& reader : readers_) wake = std::min({wake, forget_at_, reader->next()});
  return std::chrono::ceil<std::chrono::milliseconds>(std::max({wake, after_error_.at(), now}) - now).count();
}

void Consumers::back_off(const char* why) {
  after_error_.later();
  process::control_changed = true;
  error_ = why;
  shared::set_worker_state(place_.slot, WorkerState::backing_off, Code::error, why);
}

// librdkafka has a thread and three descriptors for each broker of each client. The server keeps to max_files_per_process by its own
// count, so a higher limit changes nothing for it.
void prepare_for_many_clients() {
  if (rlimit files{}; getrlimit(RLIMIT_NOFILE, &files) == 0) {
    files.rlim_cur = files.rlim_max;
    (void)setrlimit(RLIMIT_NOFILE, &files);
  }
#ifdef __GLIBC__
  mallopt(M_ARENA_MAX, 1);  // each arena would keep the most memory that its threads have ever had
#endif
}

}  // namespace
}  // namespace outbox::consume

void outbox_consumer_main(Datum) {
  using namespace outbox;
  const process::Place place = process::begin();
  consume::prepare_for_many_clients();
  consume::lock_wait::take_signal();
  consume::crash_mark::open(place.process - shared::place_of(shared::Role::consumer));
  process::live(place, [](const process::Place& taken) -> process::Job* { return new consume::Consumers(taken); });
  proc_exit(0);
}
