// Runs the console's statements in PostgreSQL, each in a transaction of its own.
#pragma once

#include <libpq-fe.h>

#include <atomic>
#include <chrono>
#include <memory>
#include <mutex>
#include <stdexcept>
#include <string>
#include <vector>

namespace outbox::console {

using Rows = std::vector<std::vector<std::string>>;  // NULL is an empty string

// what() has the message, and DETAIL and HINT on lines of their own.
struct DatabaseError : std::runtime_error {
  DatabaseError(std::string code, const std::string& text) : std::runtime_error(text), sqlstate(std::move(code)) {}
  std::string sqlstate;
};

constexpr const char* connection_failure = "08006";
constexpr const char* insufficient_resources = "53000";
// The server has not accepted the credentials of a person, or a request has none.
constexpr const char* not_signed_in = "28000";

struct Credentials {
  std::string role;
  std::string password;
};

// Lets one thread pass at a time. Further callers are refused, so that a slow one cannot occupy all threads of the HTTP server.
class Turns {
 public:
  static constexpr int max_callers = 8;
  void lock();
  bool try_lock();
  void unlock();

 private:
  std::atomic<int> callers_ = 0;
  std::mutex mutex_;
};

// The database that a connection string or the environment names; empty if none does.
std::string name_of(const std::string& conninfo);
// Names a database as in "shop on db1", without connecting and without a password.
std::string label_of(const std::string& conninfo);

// One connection, opened on first use and again after it was lost. The threads of the HTTP server take turns on it.
class Session {
 public:
  // A procedure can commit only outside a transaction block. A statement then has the role's own settings, and no time limit of ours.
  enum class Transactions { block, untimed_block, autocommit };

  // `person` replaces the role and password of the connection string, and must outlive the session.
  Session(std::string conninfo, const Credentials* person, Transactions transactions = Transactions::block)
      : conninfo_(std::move(conninfo)), person_(person), transactions_(transactions) {}

  // Throws DatabaseError. A statement is never repeated: after a lost connection nobody knows whether it was committed.
  // The statement's first warnings are appended to `warnings`, with an empty line after each.
  Rows run(const char* sql, const std::vector<std::string>& parameters = {}, std::string* warnings = nullptr);
  void close_if_unused_for(std::chrono::seconds time);

 private:
  using Result = std::unique_ptr<PGresult, decltype(&PQclear)>;

  void connect();
  void check_person();
  void begin();
  Result checked(PGresult* answer);

  std::string conninfo_;
  const Credentials* person_;
  Transactions transactions_;
  std::string warnings_;  // of the running statement
  std::chrono::steady_clock::time_point used_at_;
  Turns turns_;
  std::unique_ptr<PGconn, decltype(&PQfinish)> connection_{nullptr, PQfinish};
};

// Whether the database has the script for managed databases in place of the extension. Throws DatabaseError.
bool is_managed(Session& session);

}  // namespace outbox::console
