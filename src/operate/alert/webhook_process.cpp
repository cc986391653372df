// The webhook process: started by maintenance when an event is due, posts the events of each webhook one after the other, and ends
// when none is due. It has no transaction while it waits for a receiver. C++ code.
#include <chrono>
#include <map>

#include "base/pg/sql.hpp"
#include "base/pg/text.hpp"
#include "base/process/job.hpp"
#include "base/process/transaction.hpp"
#include "operate/alert/posts.hpp"
#include "settings.hpp"

extern "C" PGDLLEXPORT void outbox_webhook_main(Datum argument);

namespace outbox::alert {

namespace {

using namespace std::chrono_literals;
using Clock = std::chrono::steady_clock;

enum DueColumn : int { webhook_column = 1, id_column, server_column, format_column, event_column };

// Server code. nullptr: the option is not there, or no superuser answers for it.
const char* secret_option(Oid server, const char* name) {
  if (!superuser_arg(GetForeignServer(server)->owner) ||
      !SearchSysCacheExists2(USERMAPPINGUSERSERVER, ObjectIdGetDatum(InvalidOid), ObjectIdGetDatum(server)))
    return nullptr;
  return pg::option_value(GetUserMapping(InvalidOid, server)->options, name);
}

struct Request {
  const char* url = nullptr;  // nullptr: the event cannot be sent, and that is noted
  std::string_view body{};
  const char* header = nullptr;
  int32 pause_ms = 0;
  const char* secret = nullptr;
};

// Server code.
Request request_for(const pg::Row& due) {
  const Oid server = due.oid(server_column);
  const char* url = secret_option(server, "url");
  if (!url || due.is_null(format_column)) {
    pg::sql("SELECT outbox._note_webhook_answer($1::uuid, $2)", due.text(id_column),
            "its foreign server is not complete, or not a superuser's: call outbox.set_webhook() again");
    return {};
  }
  const char* secret = secret_option(server, "secret");
  const pg::Row made = pg::sql("SELECT url, body, header, pause_ms FROM outbox._webhook_request($1, $2, $3, $4, now())",
                               due.text(format_column), url, secret, due.value(event_column))[0];
  return {made.text(1), made.bytes(2), made.text(3), made.int4(4), secret};
}

// An error page may repeat the URL or the request, and outbox.webhooks shows its start to pg_monitor. Any part of a URL may be a
// token, and the page may have escaped the characters between the parts. So each longer run of letters and digits is taken out.
std::string without_secrets(std::string answer, const std::string& secrets) {
  constexpr const char* alphanumeric = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";
  constexpr std::size_t shortest = 4;
  for (std::size_t from = 0, size = 0; from < secrets.size(); from += size + 1) {
    size = strspn(secrets.c_str() + from, alphanumeric);
    if (size < shortest) continue;
    const std::string_view part(secrets.c_str() + from, size);
    for (std::size_t at = 0; (at = answer.find(part, at)) != std::string::npos;) answer.replace(at, size, "***");
  }
  return answer;
}

// Lifetime: the process.
class Webhooks final : public process::Job {
 public:
  bool turn(bool woken) override;
  [[nodiscard]] long sleep_ms() const override { return 20; }
  // Maintenance starts another one, later and later.
  void back_off(const char*) override { failed_ = true; }
  [[nodiscard]] bool says(const char*) const override { return false; }

 private:
  void start_due();
  void note(const Answer& answer);

  // A webhook whose request is on its way, or whose pause after it is not over.
  struct Busy {
    std::string event;
    std::chrono::milliseconds pause;
    std::string secrets;  // its URL and its secret
    Clock::time_point until = Clock::time_point::max();
  };
  std::map<std::string, Busy> busy_;
  Posts posts_;
  Clock::time_point next_poll_{};
  bool failed_ = false;
};

bool Webhooks::turn(bool) {
  if (failed_ || !settings::enabled) return false;
  for (const Answer& answer : posts_.poll()) note(answer);
  const auto now = Clock::now();
  if (std::erase_if(busy_, [now](const auto& entry) { return entry.second.until <= now; }) > 0 || next_poll_ <= now)
    start_due();
  return !busy_.empty();
}

void Webhooks::start_due() {
  next_poll_ = Clock::now() + 1s;
  const process::Transaction transaction(true);
  const pg::Result all = pg::call([] {
    return pg::sql(
        "SELECT webhook, id, server, format, event FROM outbox._next_webhook_event WHERE next_attempt_at <= now()");
  });
  for (const pg::Row& due : all) {
    const std::string webhook = pg::call([&due] { return due.text(webhook_column); });
    if (busy_.contains(webhook)) continue;
    const Request request = pg::call([&due] { return request_for(due); });
    if (!request.url) continue;
    busy_[webhook] = {pg::call([&due] { return due.text(id_column); }), std::chrono::milliseconds(request.pause_ms),
                      std::string(request.url) + ' ' + (request.secret ? request.secret : "")};
    posts_.start(webhook, request.url, request.body, request.header);
  }
  transaction.commit();
}

void Webhooks::note(const Answer& answer) {
  Busy& busy = busy_.at(answer.webhook);
  busy.until = Clock::now() + busy.pause;
  const std::string said = answer.status / 100 == 2 ? answer.text : without_secrets(answer.text, busy.secrets);
  const process::Transaction transaction(true);
  pg::call([&] {
    text* readable = pg::from_utf8(said.data(), static_cast<int>(said.size()));
    pg::sql(
        "SELECT outbox._note_webhook_answer($2::uuid, coalesce($3, outbox._webhook_refusal(w.format, $4, $5))) "
        "FROM outbox._webhook w WHERE w.name = $1",
        answer.webhook.c_str(), busy.event.c_str(), answer.error, static_cast<int32>(answer.status),
        readable ? pg::Value(TEXTOID, PointerGetDatum(readable)) : pg::Value(std::string_view(said)));
  });
  transaction.commit();
}

}  // namespace
}  // namespace outbox::alert

void outbox_webhook_main(Datum) {
  using namespace outbox;
  const process::Place place = process::begin();
  shared::set_worker_state(place.slot, shared::WorkerState::running, Code::none, "");
  process::live(place, [](const process::Place&) -> process::Job* { return new alert::Webhooks(); });
  proc_exit(0);
}
