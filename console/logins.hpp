// Who has signed in. The console has no users: it keeps a person's password in memory, and connects with it. Any thread may call these
// classes, which throw DatabaseError.
#pragma once

#include <array>
#include <list>
#include <optional>

#include "database.hpp"

namespace outbox::console {

// A role with one password. All of its logins share its connections.
class Account {
 public:
  using Clock = std::chrono::steady_clock;

  Account(Credentials given, const Databases& databases);

  // Connects anew if the database has not checked the password lately, since an open connection outlives a change of it. A database
  // that has refused it is asked again only if the caller `insists`.
  Sessions& enter(const Database& database, bool insists);
  void forget_refusals();
  void close_unused();

  const Credentials person;
  // A database that had accepted it has refused it.
  std::atomic<bool> is_ended = false;
  std::atomic<Clock::time_point> used_at = Clock::now();

 private:
  struct Access {
    Access(const std::string& conninfo, const Credentials* person) : sessions(conninfo, person) {}
    Sessions sessions;
    std::timed_mutex checking;  // guards accepted_at
    std::optional<Clock::time_point> accepted_at;
    std::atomic<bool> is_refused = false;
  };

  std::deque<Access> access_;  // by the number of the database
};

class Logins {
 public:
  // So many passwords are tried at a time in each database, and those of one role one after the other.
  static constexpr size_t gates = 2;

  explicit Logins(const Databases& databases);

  // A refusal takes a second.
  std::shared_ptr<Account> check(const Credentials& person, const Database& database);
  // Returns the token of a new login.
  std::string begin(std::shared_ptr<Account> account);
  std::shared_ptr<Account> find(const std::string& token);
  void end(const std::string& token);

 private:
  // The steady clock stands still while the machine is suspended, and a login must age then too.
  using Clock = std::chrono::system_clock;

  struct Login {
    std::string token;
    std::shared_ptr<Account> account;
    Clock::time_point began_at;
    Clock::time_point used_at;
  };

  static bool is_over(const Login& login);
  std::shared_ptr<Account> account_of(const Credentials& person);
  void keep(const std::shared_ptr<Account>& account);
  void keep_tidying(const std::stop_token& stop);

  const Databases& databases_;
  std::vector<std::array<Turns, gates>> gates_;
  std::mutex mutex_;  // guards the two lists
  std::list<std::shared_ptr<Account>> accounts_;
  std::list<Login> logins_;  // the oldest first
  std::jthread thread_;      // the last member, because the thread uses the others
};

}  // namespace outbox::console
