#include "session.hpp"

#include <algorithm>
#include <array>
#include <string_view>

namespace outbox::console {

namespace {

constexpr const char* character_not_in_repertoire = "22021";

// One text for all reasons, so that nobody can try the password of a superuser from here.
constexpr const char* refused_person =
    "the database does not accept this role and password\n"
    "HINT: Superusers cannot sign in, and pg_hba.conf must ask the console for the role's password.";

// SET LOCAL leaves nothing behind on a connection that a pooler hands to another client.
constexpr const char* begin_sql =
    "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL statement_timeout = '10s'; SET LOCAL jit = off; "
    "SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL extra_float_digits = 1; "
    "SELECT set_config('transaction_timeout', '0', true) "
    "WHERE current_setting('transaction_timeout', true) IS NOT NULL";

std::string text_of(const PGresult* report) {
  const char* message = PQresultErrorField(report, PG_DIAG_MESSAGE_PRIMARY);
  std::string text = message == nullptr ? "" : message;
  if (const char* detail = PQresultErrorField(report, PG_DIAG_MESSAGE_DETAIL)) text.append("\nDETAIL: ").append(detail);
  if (const char* hint = PQresultErrorField(report, PG_DIAG_MESSAGE_HINT)) text.append("\nHINT: ").append(hint);
  return text;
}

DatabaseError error_of(const PGresult* result, const PGconn* connection) {
  const char* sqlstate = PQresultErrorField(result, PG_DIAG_SQLSTATE);
  if (sqlstate == nullptr || PQstatus(connection) != CONNECTION_OK)
    return {connection_failure, PQerrorMessage(connection)};
  return {sqlstate, text_of(result)};
}

// Resending a thousand messages can warn a thousand times, and the warnings have to fit into a header.
void keep_warning(void* warnings, const PGresult* notice) {
  constexpr size_t max_bytes = 2000;
  const char* severity = PQresultErrorField(notice, PG_DIAG_SEVERITY_NONLOCALIZED);
  if (severity == nullptr || std::string_view(severity) != "WARNING") return;
  std::string& kept = *static_cast<std::string*>(warnings);
  const std::string text = text_of(notice) + "\n\n";
  if (kept.size() >= max_bytes || kept.find(text) != std::string::npos) return;
  kept += text;
  if (kept.size() >= max_bytes) kept.replace(max_bytes, std::string::npos, "... (the server log has the rest)");
}

std::vector<const char*> values_of(const std::vector<std::string>& parameters) {
  std::vector<const char*> values;
  for (const std::string& parameter : parameters) {
    // libpq would silently cut the text at this byte.
    if (parameter.find('\0') != std::string::npos)
      throw DatabaseError(character_not_in_repertoire, "the request contains a zero byte");
    values.push_back(parameter.c_str());
  }
  return values;
}

bool succeeded(const PGresult* result) {
  return PQresultStatus(result) == PGRES_COMMAND_OK || PQresultStatus(result) == PGRES_TUPLES_OK;
}

Rows rows_of(const PGresult* result) {
  Rows rows(PQntuples(result));
  for (int row = 0; row < PQntuples(result); row++)
    for (int column = 0; column < PQnfields(result); column++) rows[row].emplace_back(PQgetvalue(result, row, column));
  return rows;
}

using Settings = std::unique_ptr<PQconninfoOption, decltype(&PQconninfoFree)>;

std::string setting_of(const Settings& settings, std::string_view keyword) {
  for (const PQconninfoOption* option = settings.get(); option != nullptr && option->keyword != nullptr; option++)
    if (option->keyword == keyword && option->val != nullptr) return option->val;
  return "";
}

// The message of a failed connection has its SQLSTATE only if it is verbose, which cannot be set before there is a connection.
PGconn* connect_verbosely(const char* const* keywords, const char* const* values) {
  PGconn* connection = PQconnectStartParams(keywords, values, 1);
  PQsetErrorVerbosity(connection, PQERRORS_VERBOSE);
  PQreset(connection);
  return connection;
}

// A full server or a failover must not end a login. PgBouncer has one SQLSTATE for all its errors, and does not translate them.
bool is_refusal(std::string_view message) {
  const auto has = [message](const char* text) { return message.find(text) != std::string_view::npos; };
  if (has(" 08P01: ")) return has("authentication") || has("no such user") || has("login rejected");
  return has(" 28000: ") || has(" 28P01: ") || has(" 42501: ");
}

// A server that has asked for no password has let the console in, by trust, peer or a certificate, and not the person. From version 18
// on, libpq can answer with a key of the connection string in place of the password.
bool has_used_password(PGconn* connection) {
  return PQconnectionUsedPassword(connection) != 0 &&
         setting_of({PQconninfo(connection), PQconninfoFree}, "scram_client_key").empty();
}

}  // namespace

void Turns::lock() {
  if (++callers_ <= max_callers) return mutex_.lock();
  --callers_;
  throw DatabaseError(insufficient_resources, "too many requests are waiting for the database\nHINT: Try again.");
}

bool Turns::try_lock() {
  const bool has_turn = mutex_.try_lock();
  if (has_turn) ++callers_;
  return has_turn;
}

void Turns::unlock() {
  mutex_.unlock();
  --callers_;
}

std::string name_of(const std::string& conninfo) {
  const Settings given(PQconninfoParse(conninfo.c_str(), nullptr), PQconninfoFree);
  if (!given) return conninfo.find_first_of("=:") == std::string::npos ? conninfo : "";
  std::string name = setting_of(given, "dbname");
  if (name.empty() && setting_of(given, "service").empty())
    name = setting_of({PQconndefaults(), PQconninfoFree}, "dbname");
  return name.find('@') == std::string::npos ? name : "";  // See label_of().
}

std::string label_of(const std::string& conninfo) {
  constexpr const char* unreadable = "a database with an unusual connection string";
  const Settings given(PQconninfoParse(conninfo.c_str(), nullptr), PQconninfoFree);
  if (!given && conninfo.find_first_of("=:") != std::string::npos) return unreadable;
  // The file of a service overrides the environment, and libpq reads it only when it connects.
  const std::string service = setting_of(given, "service");
  const Settings defaults(service.empty() ? PQconndefaults() : nullptr, PQconninfoFree);
  const auto setting = [&](std::string_view keyword) {
    const std::string value = setting_of(given, keyword);
    return value.empty() ? setting_of(defaults, keyword) : value;
  };
  std::string label = given ? setting("dbname") : conninfo;
  if (label.empty()) label = service.empty() ? setting("user") : service;
  std::string host = setting("host").empty() ? setting("hostaddr") : setting("host");
  if (const std::string port = setting("port"); !port.empty() && port != "5432")
    host += (host.empty() ? "port " : ":") + port;
  if (!host.empty()) label += " on " + host;
  // libpq takes parts of a password with an unescaped "/" or "@" in a URI for the host, the port or the database.
  return label.find('@') == std::string::npos ? label : unreadable;
}

Rows Session::run(const char* sql, const std::vector<std::string>& parameters, std::string* warnings) {
  const std::vector<const char*> values = values_of(parameters);
  const std::lock_guard turn(turns_);
  used_at_ = std::chrono::steady_clock::now();
  begin();
  warnings_.clear();
  const Result result = checked(PQexecParams(connection_.get(), sql, static_cast<int>(values.size()), nullptr,
                                             values.data(), nullptr, nullptr, 0));
  if (transactions_ != Transactions::autocommit) checked(PQexec(connection_.get(), "COMMIT"));
  if (warnings != nullptr) *warnings += warnings_;
  return rows_of(result.get());
}

void Session::close_if_unused_for(std::chrono::seconds time) {
  const std::unique_lock turn(turns_, std::try_to_lock);
  if (turn && std::chrono::steady_clock::now() - used_at_ > time) connection_.reset();
}

// The user's connection string overrides the keywords before "dbname", and not those after it. libpq skips a value that is nullptr.
void Session::connect() {
  const char* keywords[] = {"fallback_application_name",
                            "connect_timeout",
                            "keepalives_idle",
                            "tcp_user_timeout",
                            "dbname",
                            "client_encoding",
                            "user",
                            "password",
                            nullptr};
  const char* role = person_ ? person_->role.c_str() : nullptr;
  const char* password = person_ ? person_->password.c_str() : nullptr;
  const char* values[] = {"outbox-console", "10", "10", "20000", conninfo_.c_str(), "UTF8", role, password, nullptr};
  connection_.reset(person_ ? connect_verbosely(keywords, values) : PQconnectdbParams(keywords, values, 1));
  if (person_) check_person();
  if (PQstatus(connection_.get()) != CONNECTION_OK) throw error_of(nullptr, connection_.get());
  PQsetNoticeReceiver(connection_.get(), keep_warning, &warnings_);
}

// A pooler may connect as another role than the one that it has checked, and keeps the sessions of a role that has lost its login.
// libpq's words would name the host to anybody.
void Session::check_person() {
  constexpr const char* sql =
      "SELECT FROM pg_catalog.pg_roles WHERE rolname OPERATOR(pg_catalog.=) ANY (ARRAY[session_user, current_user]) "
      "HAVING NOT pg_catalog.bool_or(rolsuper) AND session_user OPERATOR(pg_catalog.=) $1 "
      "AND pg_catalog.bool_or(rolcanlogin AND rolname OPERATOR(pg_catalog.=) session_user)";
  const char* role = person_->role.c_str();
  bool is_refused = is_refusal(PQerrorMessage(connection_.get()));
  if (PQstatus(connection_.get()) == CONNECTION_OK) {
    const Result fits(PQexecParams(connection_.get(), sql, 1, nullptr, &role, nullptr, nullptr, 0), PQclear);
    if (PQntuples(fits.get()) == 1 && has_used_password(connection_.get())) return;
    is_refused = succeeded(fits.get());
  }
  connection_.reset();
  if (is_refused) throw DatabaseError(not_signed_in, refused_person);
  throw DatabaseError(connection_failure, "the database cannot be reached, or takes no further connection");
}

// libpq notices a restart of the server only when the connection is used, and these statements are safe to repeat.
void Session::begin() {
  std::string sql = transactions_ == Transactions::autocommit ? "SELECT" : begin_sql;
  if (transactions_ == Transactions::untimed_block) sql += "; SET LOCAL statement_timeout = 0";
  if (connection_) {
    const Result begun(PQexec(connection_.get(), sql.c_str()), PQclear);
    if (succeeded(begun.get())) return;
  }
  connect();
  checked(PQexec(connection_.get(), sql.c_str()));
}

Session::Result Session::checked(PGresult* answer) {
  Result result(answer, PQclear);
  if (succeeded(answer)) return result;
  if (PQtransactionStatus(connection_.get()) == PQTRANS_INERROR) PQclear(PQexec(connection_.get(), "ROLLBACK"));
  throw error_of(answer, connection_.get());
}

bool is_managed(Session& session) {
  return !session.run("SELECT WHERE to_regclass('outbox.backlog') IS NOT NULL").empty();
}

}  // namespace outbox::console
