#include "logins.hpp"

#include <algorithm>
#include <condition_variable>

#include "secret.hpp"

namespace outbox::console {

namespace {

constexpr std::chrono::seconds check_interval{30};
constexpr std::chrono::seconds unused_connection{20};
constexpr std::chrono::minutes unused_login{30};
constexpr std::chrono::hours longest_login{12};
constexpr size_t max_accounts = 50;
constexpr int max_logins_of_account = 20;
constexpr size_t token_digits = 64;

[[noreturn]] void ask_to_sign_in() {
  throw DatabaseError(not_signed_in, "sign in with your PostgreSQL role and password");
}

// For an empty text libpq would take the console's own role or password. It cuts a text at a zero byte, and the server cuts a long name.
bool is_usable(const std::string& text, size_t longest) {
  return !text.empty() && text.size() <= longest && text.find('\0') == std::string::npos;
}

}  // namespace

Account::Account(Credentials given, const Databases& databases) : person(std::move(given)) {
  for (const Database& database : databases) access_.emplace_back(database.conninfo, &person);
}

Sessions& Account::enter(const Database& database, bool insists) {
  Access& access = access_.at(database.number);
  const std::unique_lock lock(access.checking, std::chrono::seconds{10});
  if (!lock) throw DatabaseError(connection_failure, "the database does not answer");
  if (is_ended || (access.is_refused && !insists)) ask_to_sign_in();
  const Clock::time_point now = used_at = Clock::now();
  if (access.accepted_at && now - *access.accepted_at < check_interval) return access.sessions;
  try {
    Session(database.conninfo, &person).run("SELECT");
  } catch (const DatabaseError& error) {
    const bool is_refused = access.is_refused = error.sqlstate == not_signed_in;
    if (is_refused && access.accepted_at) is_ended = true;
    throw;
  }
  access.is_refused = false;
  access.accepted_at = now;
  return access.sessions;
}

void Account::forget_refusals() {
  for (Access& access : access_) access.is_refused = false;
}

void Account::close_unused() {
  for (Access& access : access_) {
    Sessions& all = access.sessions;
    for (Session* session : {&all.metrics, &all.page, &all.search, &all.changes, &all.redirects, &all.repairs})
      session->close_if_unused_for(unused_connection);
  }
}

Logins::Logins(const Databases& databases)
    : databases_(databases),
      gates_(databases.size()),
      thread_([this](const std::stop_token& stop) { keep_tidying(stop); }) {}

// A right password waits at the gate too. Otherwise a quick answer would tell it from the wrong ones.
std::shared_ptr<Account> Logins::check(const Credentials& person, const Database& database) {
  if (!is_usable(person.role, 63) || !is_usable(person.password, 8000)) ask_to_sign_in();
  const std::lock_guard turn(gates_.at(database.number).at(std::hash<std::string>()(person.role) % gates));
  const auto refusal_at = std::chrono::steady_clock::now() + std::chrono::seconds{1};
  try {
    std::shared_ptr<Account> account = account_of(person);
    account->enter(database, true);
    keep(account);
    return account;
  } catch (const DatabaseError&) {
    std::this_thread::sleep_until(refusal_at);
    throw;
  }
}

std::shared_ptr<Account> Logins::account_of(const Credentials& person) {
  const std::lock_guard lock(mutex_);
  for (const auto& account : accounts_)
    if (!account->is_ended && account->person.role == person.role &&
        is_same_secret(account->person.password, person.password))
      return account;
  return std::make_shared<Account>(person, databases_);
}

void Logins::keep(const std::shared_ptr<Account>& account) {
  const std::lock_guard lock(mutex_);
  if (std::ranges::count(accounts_, account) > 0) return;
  // A role may have another password in each database. Further ones are former ones.
  size_t of_role = 0;
  std::for_each(accounts_.rbegin(), accounts_.rend(), [&](const auto& other) {
    if (other->person.role == account->person.role && ++of_role > databases_.size()) other->is_ended = true;
  });
  if (accounts_.size() >= max_accounts)
    throw DatabaseError(insufficient_resources,
                        std::to_string(max_accounts) + " roles are signed in already\nHINT: Try again later.");
  accounts_.push_back(account);
}

std::string Logins::begin(std::shared_ptr<Account> account) {
  account->forget_refusals();
  const std::lock_guard lock(mutex_);
  if (std::ranges::count(logins_, account, &Login::account) >= max_logins_of_account)
    logins_.erase(std::ranges::find(logins_, account, &Login::account));
  logins_.push_back({new_secret(token_digits), std::move(account), Clock::now(), Clock::now()});
  return logins_.back().token;
}

bool Logins::is_over(const Login& login) {
  const Clock::time_point now = Clock::now();
  return login.account->is_ended || now - login.used_at > unused_login || now - login.began_at > longest_login;
}

std::shared_ptr<Account> Logins::find(const std::string& token) {
  const std::lock_guard lock(mutex_);
  for (Login& login : logins_) {
    if (!is_same_secret(login.token, token) || is_over(login)) continue;
    login.used_at = Clock::now();
    return login.account;
  }
  ask_to_sign_in();
}

void Logins::end(const std::string& token) {
  const std::lock_guard lock(mutex_);
  std::erase_if(logins_, [&token](const Login& login) { return is_same_secret(login.token, token); });
}

// An account that neither a login nor a request has is kept for Prometheus' next scrape.
void Logins::keep_tidying(const std::stop_token& stop) {
  std::condition_variable_any stopped;
  std::unique_lock lock(mutex_);
  while (!stopped.wait_for(lock, stop, std::chrono::seconds{5}, [&stop] { return stop.stop_requested(); })) {
    std::erase_if(logins_, is_over);
    std::erase_if(accounts_, [limit = Account::Clock::now() - unused_connection](const auto& account) {
      return account.use_count() == 1 && (account->is_ended || account->used_at.load() < limit);
    });
    for (const auto& account : accounts_) account->close_unused();
  }
}

}  // namespace outbox::console
