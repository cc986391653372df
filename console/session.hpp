// Runs the console's statements in PostgreSQL, each in a transaction of its own.
#pragma once

#include <libpq-fe.h>

#include <atomic>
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

// Names a database as in "shop on db1", without connecting and without a password.
std::string label_of(const std::string& conninfo);

// One connection, opened on first use and again after it was lost. The threads of the HTTP server take turns on it.
class Session {
 public:
  // Further callers are refused, so that a slow session cannot occupy all threads of the HTTP server.
  static constexpr int max_callers = 8;

  // A procedure can commit only outside a transaction block. A statement then has the role's own settings, and no time limit of ours.
  enum class Transactions { block, autocommit };

  explicit Session(std::string conninfo, Transactions transactions = Transactions::block)
      : conninfo_(std::move(conninfo)), transactions_(transactions) {}

  // Throws DatabaseError. A statement is never repeated: after a lost connection nobody knows whether it was committed.
  // The statement's first warnings are appended to `warnings`, with an empty line after each.
  Rows run(const char* sql, const std::vector<std::string>& parameters = {}, std::string* warnings = nullptr);

 private:
  using Result = std::unique_ptr<PGresult, decltype(&PQclear)>;

  void connect();
  void begin();
  Result checked(PGresult* answer);

  std::string conninfo_;
  Transactions transactions_;
  std::string warnings_;  // of the running statement
  std::atomic<int> callers_ = 0;
  std::mutex turn_;
  std::unique_ptr<PGconn, decltype(&PQfinish)> connection_{nullptr, PQfinish};
};

}  // namespace outbox::console
