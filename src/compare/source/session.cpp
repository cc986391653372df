#include "compare/source/session.hpp"

#include <algorithm>
#include <cstdlib>

#include "pg/error.hpp"
#include "relay/options.hpp"
#include "schema/convert.hpp"
#include "settings.hpp"

namespace outbox::compare {

namespace {

// libpq would offer the password in the server's environment to a source that has none.
class WithoutPassword {
 public:
  WithoutPassword() {
    if (const char* value = getenv(name)) value_ = value;
    unsetenv(name);
  }
  WithoutPassword(const WithoutPassword&) = delete;
  WithoutPassword& operator=(const WithoutPassword&) = delete;
  ~WithoutPassword() {
    if (value_) setenv(name, value_->c_str(), 1);
  }

 private:
  static constexpr const char* name = "PGPASSWORD";
  std::optional<std::string> value_;
};

}  // namespace

// The session is idle while the topic is read, for longer than a NAT gateway may keep it. If the relay is lost, the source must not keep the snapshot and the lock of a scan.
SourceSession::SourceSession(std::string source) : source_(std::move(source)) {
  std::optional<relay::Options> options = relay::read_options(source_.c_str());
  if (!options) raise({Code::no_server, "its foreign server is gone"});
  options->try_emplace("fallback_application_name", "outbox repair");
  options->try_emplace("keepalives_idle", "30");
  const WithoutPassword without;
  link_.emplace(sockets_, *std::move(options), std::chrono::milliseconds(settings::source_timeout));
  receive();
  link_->set_timeout(std::chrono::seconds(70));
  ask(
      {"SELECT pg_catalog.set_config(name, value, false) FROM (VALUES ('search_path', 'pg_catalog, pg_temp'), "
       "('statement_timeout', '1min'), ('idle_session_timeout', '0'), ('idle_in_transaction_session_timeout', '1min'), "
       "('lock_timeout', '50s'), ('default_transaction_isolation', 'read committed')) AS its (name, value)",
       {}});
}

void SourceSession::send(const relay::Request& request) try {
  link_->send(request);
} catch (const relay::Trouble& trouble) {
  raise(trouble);
}

relay::Answer SourceSession::receive() try {
  for (;;) {
    sockets_.poll();
    if (relay::Answer answer = link_->step(); answer || link_->is_idle()) return answer;
    const auto left = std::chrono::ceil<std::chrono::milliseconds>(link_->next() - relay::Clock::now());
    pg::call([&] {
      (void)WaitLatchOrSocket(MyLatch, WL_LATCH_SET | WL_SOCKET_READABLE | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH,
                              sockets_.fd(), std::clamp<long>(left.count(), 0, 1000), PG_WAIT_EXTENSION);
      ResetLatch(MyLatch);
      CHECK_FOR_INTERRUPTS();
    });
  }
} catch (const relay::Trouble& trouble) {
  raise(trouble);
}

void SourceSession::raise(const relay::Trouble& trouble) const {
  pg::call([&] {
    const auto part = [&trouble](int field) -> const char* {
      const char* text = PQresultErrorField(trouble.error.get(), field);
      return text ? schema::in_database_encoding(text) : nullptr;
    };
    const char* code = part(PG_DIAG_SQLSTATE);
    if (!code || strlen(code) != 5 || !part(PG_DIAG_MESSAGE_PRIMARY))
      ereport(ERROR, (errcode(ERRCODE_CONNECTION_FAILURE), errmsg("could not use source \"%s\"", source_.c_str()),
                      errdetail("The reason: %s.", trouble.what()), errhint("See outbox.sources, and try again.")));
    const char* message = part(PG_DIAG_MESSAGE_PRIMARY);
    const char* detail = part(PG_DIAG_MESSAGE_DETAIL);
    const char* hint = part(PG_DIAG_MESSAGE_HINT);
    ereport(ERROR, (errcode(MAKE_SQLSTATE(code[0], code[1], code[2], code[3], code[4])),
                    errmsg("at source \"%s\": %s", source_.c_str(), message), detail ? errdetail("%s", detail) : 0,
                    hint ? errhint("%s", hint) : 0));
  });
  pg_unreachable();
}

}  // namespace outbox::compare
