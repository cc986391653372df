// The consumer process of one database: gives each subscription and each watched group its turn. It holds no lane, so a function of
// the users holds up no message. The launcher keeps it running while maintenance says that there is work for it. C++ code.
#include <algorithm>

#include "consume/subscription.hpp"
#include "deliver/foreign_server.hpp"
#include "kafka/wake.hpp"
#include "log/situation.hpp"
#include "pg/sql.hpp"
#include "process/job.hpp"
#include "process/retry.hpp"
#include "process/transaction.hpp"

extern "C" PGDLLEXPORT void outbox_consumer_main(Datum argument);

namespace outbox::consume {

namespace {

using namespace std::chrono_literals;
using shared::WorkerState;

// Everything is announced but files of certificates that change.
constexpr auto look_interval = 30s;

class WatchedGroup final : public Source {
 public:
  using Source::Source;

 private:
  void note(const std::string& offsets, const kafka::Health& health) override {
    static pg::Statement note{"SELECT outbox._note_group($1::uuid, $2::jsonb, $3)"};
    pg::call([&] { note(definition.version.c_str(), offsets.c_str(), health.reason.c_str()); });
  }
};

// In a transaction.
std::vector<Definition> read_definitions() {
  std::vector<Definition> all;
  for (const pg::Row& row :
       pg::call([] { return pg::sql("SELECT version, name, topic, is_group, server FROM outbox._sources"); })) {
    const auto text = [&row](int column) { return pg::call([&] { return row.text(column); }); };
    Definition its{text(1), text(2), text(3), row.boolean(4)};
    deliver::KafkaServer server = deliver::read_kafka_server(text(5));
    if (server.settings) {
      its.properties = std::move(server.settings->properties);
      its.files = std::move(server.files);
    } else {
      its.code = server.code;
      its.reason = std::move(server.reason);
    }
    all.push_back(std::move(its));
  }
  return all;
}

// Lifetime: the process.
class Consumers final : public process::Job {
 public:
  explicit Consumers(const process::Place& place) : self_(place.slot) {}

  bool turn(bool woken) override;
  [[nodiscard]] long sleep_ms() const override;
  [[nodiscard]] int wake_fd() const override { return wake_.read_end(); }
  void back_off(const char* why) override;
  [[nodiscard]] bool says(const char* why) const override { return error_ == why; }

 private:
  void look();
  void forget_old();

  shared::Worker* self_;
  kafka::WakePipe wake_;
  std::vector<std::unique_ptr<Source>> sources_;
  Clock::time_point next_look_{};
  Clock::time_point forget_at_{};
  process::Retry after_error_{250ms, 30s};
  std::string error_;
};

bool Consumers::turn(bool) {
  wake_.drain();
  if (!after_error_.due()) return true;
  if (process::control_changed || next_look_ <= Clock::now()) look();
  for (const auto& source : sources_) source->turn();
  if (!sources_.empty() && forget_at_ <= Clock::now()) forget_old();
  after_error_.at_once();
  return true;
}

void Consumers::look() {
  process::control_changed = false;
  next_look_ = Clock::now() + look_interval;
  const process::Transaction transaction(true);
  process::watched_table = pg::call([] { return pg::relation_oid("_segment"); });
  process::watched_topics = pg::call([] { return pg::relation_oid("_topic"); });
  log::Look found = pg::call([] { return log::look_at_catalogs(); });
  found.paused = false;  // outbox.pause() is about publishing
  const log::Situation situation = log::situation_of(found);
  std::vector<Definition> wanted;
  if (found.extension && situation.may_publish()) wanted = read_definitions();
  transaction.commit();
  std::erase_if(sources_, [&wanted](const auto& source) { return std::erase(wanted, source->definition) == 0; });
  for (Definition& its : wanted) {
    if (its.is_group)
      sources_.push_back(std::make_unique<WatchedGroup>(std::move(its), wake_.write_end()));
    else
      sources_.push_back(std::make_unique<Subscription>(std::move(its), wake_.write_end()));
  }
  error_.clear();
  shared::set_worker_state(self_, situation.state, situation.code, situation.reason.c_str());
}

void Consumers::forget_old() {
  forget_at_ = Clock::now() + 10s;
  const process::Transaction transaction(true);
  if (pg::call([] { return pg::sql("SELECT outbox._forget_consumed()")[0].boolean(1); })) forget_at_ = {};
  transaction.commit();
}

long Consumers::sleep_ms() const {
  const auto now = Clock::now();
  Clock::time_point wake = process::control_changed ? now : next_look_;
  for (const auto& source : sources_) wake = std::min({wake, forget_at_, source->next()});
  return std::chrono::ceil<std::chrono::milliseconds>(std::max({wake, after_error_.at(), now}) - now).count();
}

void Consumers::back_off(const char* why) {
  after_error_.later();
  process::control_changed = true;
  error_ = why;
  shared::set_worker_state(self_, WorkerState::backing_off, Code::error, why);
}

}  // namespace
}  // namespace outbox::consume

void outbox_consumer_main(Datum) {
  using namespace outbox;
  process::live(process::begin(),
                [](const process::Place& its) -> process::Job* { return new consume::Consumers(its); });
  proc_exit(0);
}
