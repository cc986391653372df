#include "routes.hpp"

#include <algorithm>
#include <deque>
#include <mutex>
#include <string_view>

#include "audit.hpp"
#include "credentials.hpp"
#include "metrics.hpp"
#include "page.hpp"
#include "queries.hpp"

namespace outbox::console {

namespace {

using httplib::Request;
using httplib::Response;
using Handler = httplib::Server::Handler;

// This is no code of PostgreSQL, whose 3D000 says that a server lacks a database.
constexpr const char* no_such_database = "no such database";

int status_of(std::string_view sqlstate) {
  if (sqlstate.starts_with("08")) return 503;                                // connection exception
  if (sqlstate.starts_with("22") || sqlstate.starts_with("54")) return 400;  // data exception, limit exceeded
  if (sqlstate == not_signed_in) return 401;
  if (sqlstate == no_such_database) return 404;
  if (sqlstate == "42501") return 403;                         // insufficient_privilege
  if (sqlstate == "P0002" || sqlstate == "55P03") return 409;  // another operator was faster, or has a lock
  if (sqlstate == "53000") return 429;                         // more than Turns::max_callers
  if (sqlstate == "57014") return 504;                         // statement_timeout
  return 500;
}

// After a 401 a browser forgets the password of a proxy that has basic authentication of its own.
void mark_signed_out(const Request& request, Response& response) {
  response.set_header("Outbox-Signed-Out", "1");
  if (request.has_header("Authorization") && !response.has_header("WWW-Authenticate")) response.status = 403;
}

template <typename MakeBody>
Handler answer(const char* content_type, MakeBody make_body) {
  return [=](const Request& request, Response& response) {
    try {
      response.set_content(make_body(request, response), content_type);
    } catch (const DatabaseError& error) {
      response.status = status_of(error.sqlstate);
      if (error.sqlstate == not_signed_in) mark_signed_out(request, response);
      response.set_content(error.what(), "text/plain; charset=utf-8");
    }
  };
}

constexpr const char* json = "application/json; charset=utf-8";

std::string json_of(const Rows& rows) { return rows.empty() ? "null" : rows[0][0]; }

Database& database_of(const Request& request, Databases& databases) {
  if (!request.has_param("db")) return databases.front();
  const std::string wanted = request.get_param_value("db");
  for (size_t i = 0; i < databases.size(); i++)
    if (wanted == std::to_string(i)) return databases[i];
  throw DatabaseError(no_such_database,
                      "this console has no such database\nHINT: The parameter \"db\" is a number from 0 to " +
                          std::to_string(databases.size() - 1) + ".");
}

// The connections with which a request is answered.
struct Visitor {
  Database& database;
  Sessions& sessions;
  std::shared_ptr<Account> account;  // nullptr if the database needs no login
  std::shared_ptr<void> thread;      // one of Database::threads
};

Visitor visitor_of(const Request& request, const Console& console) {
  Database& database = database_of(request, console.databases);
  Logins* logins = console.logins.at(database.number);
  if (!logins) return {database, database.own, nullptr, nullptr};
  const std::shared_ptr<Account> account = logins->find(token_in(console.options, database, request));
  if (!database.threads.try_acquire())
    throw DatabaseError(insufficient_resources, "too many requests are waiting for the database");
  const std::shared_ptr<void> thread(&database, [](Database* of) { of->threads.release(); });
  return {database, account->enter(database, false), account, thread};
}

Session& session_for(queries::Work work, Sessions& sessions) {
  if (work == queries::Work::changes) return sessions.changes;
  if (work == queries::Work::redirects) return sessions.redirects;
  if (work == queries::Work::repairs) return sessions.repairs;
  return work == queries::Work::search ? sessions.search : sessions.page;
}

bool is_post(const queries::Route& route) {
  return route.work != queries::Work::page && route.work != queries::Work::search;
}

// A repair or a redirect may outlast the console, so its beginning is logged too. The text of an error may quote a payload.
Rows run_change(const queries::Route& route, const std::string& body, const Visitor& visitor, std::string& warnings) {
  Session& session = session_for(route.work, visitor.sessions);
  if (!visitor.account) return session.run(route.sql, {body}, &warnings);
  const Deed deed{visitor.account->person.role, visitor.database, strrchr(route.path, '/') + 1,
                  subject_of(body, visitor.sessions.changes)};
  if (route.work != queries::Work::changes) deed.log("begun");
  try {
    Rows rows = session.run(route.sql, {body}, &warnings);
    deed.log("done", json_of(rows));
    return rows;
  } catch (const DatabaseError& error) {
    deed.log(error.sqlstate == connection_failure ? "unknown" : "error " + error.sqlstate);
    throw;
  }
}

// A browser sends a request again by itself if a connection that it has kept breaks before the answer, even a POST. The second run
// of a discard would answer that nothing was discarded. So the page gives each change an id.
class RecentChanges {
 public:
  void refuse_repeat(const Request& request) {
    constexpr size_t max_kept = 1000;
    const std::string id = request.get_header_value("Outbox-Request").substr(0, 64);
    if (id.empty()) return;
    const std::lock_guard lock(mutex_);
    if (std::ranges::find(ids_, id) != ids_.end())
      throw DatabaseError(connection_failure, "The answer was lost, and the browser has sent the request again.");
    ids_.push_back(id);
    if (ids_.size() > max_kept) ids_.pop_front();
  }

 private:
  std::mutex mutex_;
  std::deque<std::string> ids_;
};

// The warnings of a statement travel in a header, so that the body is the statement's answer alone. A header has
// neither line breaks nor a character set, so it has the form of a URL's query.
Handler statement(const queries::Route& route, const Console& console) {
  const auto recent = std::make_shared<RecentChanges>();
  return answer(json, [route, console, recent](const Request& request, Response& response) {
    const Visitor visitor = visitor_of(request, console);
    recent->refuse_repeat(request);
    std::string warnings;
    std::vector<std::string> parameters;
    if (route.parameter != nullptr) parameters.push_back(request.get_param_value(route.parameter));
    const Rows rows = is_post(route) ? run_change(route, request.body, visitor, warnings)
                                     : session_for(route.work, visitor.sessions).run(route.sql, parameters, &warnings);
    if (!warnings.empty())
      response.set_header("Outbox-Warnings", httplib::append_query_params("", {{"text", warnings}}));
    return json_of(rows);
  });
}

// The list must be there when no database answers, so PostgreSQL does not turn it into JSON.
std::string list_of(const Databases& databases, std::string Database::*member) {
  std::string text = "[";
  for (const Database& database : databases) text += (text.size() > 1 ? "," : "") + json_string(database.*member);
  return text + ']';
}

// A person who has signed in gets the menu also while the chosen database is away.
std::string labels(const Request& request, Response& /*response*/, const Console& console) {
  try {
    visitor_of(request, console);
  } catch (const DatabaseError& error) {
    if (error.sqlstate != connection_failure) throw;
    return list_of(console.databases, &Database::public_name);
  }
  return list_of(console.databases, &Database::label);
}

// The console's own role has taken the samples.
std::string curves(const Request& request, Response& /*response*/, const Console& console) {
  const Visitor visitor = visitor_of(request, console);
  std::optional<History>& history = visitor.database.history;
  if (!history || (visitor.account && is_managed(visitor.sessions.page))) return "[]";
  if (visitor.account) visitor.sessions.page.run("TABLE outbox.metrics LIMIT 0");
  return history->json(request.get_param_value("topic"));
}

[[noreturn]] void refer_to_relay() {
  throw DatabaseError(no_such_database, "a managed database has no metrics and no probe\nHINT: Ask its relay.");
}

std::string scrape_unless_managed(Session& session) {
  if (is_managed(session)) refer_to_relay();
  return scrape(session);
}

std::string metrics(const Request& request, Response& response, const Console& console) {
  Database& database = database_of(request, console.databases);
  Logins* logins = console.logins.at(database.number);
  if (database.kind == Database::Kind::source) refer_to_relay();
  if (!logins) return scrape_unless_managed(database.own.metrics);
  response.set_header("WWW-Authenticate", R"(Basic realm="outbox", charset="UTF-8")");
  const std::shared_ptr<Account> account = logins->check(basic_credentials(request), database);
  return scrape_unless_managed(account->enter(database, false).metrics);
}

// Asks no database: a restart of the console would not bring one back.
std::string liveness(const Request& /*request*/, Response& /*response*/, const Console& /*console*/) {
  return "live\n";
}

// A relay that waits for another one's lease is ready, or a rolling update would never end the old one. One that cannot
// use a source or Kafka is not, so that it does not replace one that can. Nor is one that lacks rules or topics of the
// working relay. For these only the source that keeps the rules counts, or any other could block each rollout. A wait
// for a standby is no fault of the relay. Everybody may ask, so the answer gives no reason.
std::string readiness(const Request& request, Response& response, const Console& console) {
  constexpr const char* unready_sources = R"(
    SELECT FROM outbox.sources
    WHERE state NOT IN ('running', 'waiting') AND (code IN ('waiting_for_standby', 'standby_unseen')) IS NOT TRUE
       OR state = 'waiting' AND code IN ('lacks_kafka', 'other_cluster', 'copy')
       OR state = 'waiting' AND code IN ('lacks_rules', 'lacks_topics') AND rules_saved IS NOT NULL
       OR EXISTS (SELECT FROM outbox.workers
                  WHERE worker IS NOT NULL AND state IN ('backing_off', 'unconfigured')))";
  Database& database = database_of(request, console.databases);
  if (database.kind == Database::Kind::source) refer_to_relay();
  try {
    if (is_managed(database.readiness) || database.readiness.run(unready_sources).empty()) return "ready\n";
    response.status = 503;
    return "not ready: see outbox.sources and outbox.workers\n";
  } catch (const DatabaseError&) {
    response.status = 503;
    return "not ready: the database cannot be read\n";
  }
}

std::string login_choices(const Request& request, Response& /*response*/, const Console& console) {
  const bool needs_login = console.options.login || console.logins.at(database_of(request, console.databases).number);
  return needs_login ? list_of(console.databases, &Database::public_name) : "null";
}

std::string sign_out(const Request& request, Response& response, const Console& console) {
  const Logins* previous = nullptr;
  for (const Database& database : console.databases) {
    Logins* logins = console.logins.at(database.number);
    if (!logins || logins == previous) continue;
    previous = logins;
    logins->end(token_in(console.options, database, request));
    set_token(console.options, database, request, response, "");
  }
  return "null";
}

// A refusal is not logged, since people type passwords into the field of the role.
std::string sign_in(const Request& request, Response& response, const Console& console) {
  const Database& database = database_of(request, console.databases);
  Logins* logins = console.logins.at(database.number);
  // A page can be older than the console, which may now have another source under that number.
  if (!logins || (database.kind == Database::Kind::source && request.get_param_value("name") != database.public_name))
    throw DatabaseError(no_such_database, "this console has no such login\nHINT: Load the page again.");
  const std::shared_ptr<Account> account = logins->check(split_credentials(request.body, '\n'), database);
  logins->end(token_in(console.options, database, request));
  set_token(console.options, database, request, response, logins->begin(account));
  Deed{account->person.role, database, "login"}.log("done");
  return "null";
}

// The browser asks each time, so that it never mixes the scripts of two versions. A proxy that compresses makes the tag a weak one.
void send_unless_cached(const PageFile& file, const Request& request, Response& response) {
  const std::string tag = '"' + std::to_string(std::hash<std::string_view>{}(file.text)) + '"';
  response.headers.erase("Cache-Control");
  response.set_header("Cache-Control", "no-cache");
  response.set_header("ETag", tag);
  if (request.get_header_value("If-None-Match").find(tag) == std::string::npos)
    response.set_content(file.text, file.content_type);
  else
    response.status = 304;
}

// The link of an alert has the name of its database. A browser keeps the part after the "#" when it is redirected. A link for
// an unknown database must not lead to the buttons of another one.
Handler page_file(const PageFile& file, const Databases& databases) {
  return [file, &databases](const Request& request, Response& response) {
    // The page itself stays out of the cache, or "Back" would show it with its payloads after "Sign out".
    if (std::string_view(file.path) != "/") return send_unless_cached(file, request, response);
    if (!request.has_param("database")) return response.set_content(file.text, file.content_type);
    const auto found = std::ranges::find(databases, request.get_param_value("database"), &Database::name);
    response.set_redirect(found == databases.end() ? "./#overview" : "?db=" + std::to_string(found->number));
  };
}

void add_routes_under(const std::string& prefix, httplib::Server& server, const Console& console) {
  const auto with = [console](auto function, const char* content_type = json) {
    return answer(content_type,
                  [=](const Request& request, Response& response) { return function(request, response, console); });
  };
  for (const PageFile& file : page_files()) server.Get(prefix + file.path, page_file(file, console.databases));
  server.Get(prefix + "/metrics", with(metrics, "text/plain; version=0.0.4; charset=utf-8"));
  server.Get(prefix + "/livez", with(liveness, "text/plain; charset=utf-8"));
  server.Get(prefix + "/readyz", with(readiness, "text/plain; charset=utf-8"));
  server.Get(prefix + "/api/databases", with(labels));
  server.Get(prefix + "/api/history", with(curves));
  server.Get(prefix + "/api/login", with(login_choices));
  if (console.options.has_logins())
    server.Post(prefix + "/api/login", with(sign_in)).Post(prefix + "/api/logout", with(sign_out));
  for (const queries::Route& route : queries::routes) {
    if (is_post(route))
      server.Post(prefix + route.path, statement(route, console));
    else
      server.Get(prefix + route.path, statement(route, console));
  }
}

}  // namespace

// A proxy may pass the public path on, or remove it. The page's addresses are relative, so its own must end with a slash.
void add_routes(httplib::Server& server, const Console& console) {
  const std::string& path = console.options.public_path;
  add_routes_under("", server, console);
  if (path.empty()) return;
  add_routes_under(path, server, console);
  server.Get(path, [path](const Request& request, Response& response) {
    const size_t query = std::min(request.target.find('?'), request.target.size());
    response.set_redirect(path + '/' + request.target.substr(query));
  });
}

}  // namespace outbox::console
