#include "routes.hpp"

#include <string_view>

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
  if (sqlstate == no_such_database) return 404;
  if (sqlstate == "42501") return 403;                         // insufficient_privilege
  if (sqlstate == "P0002" || sqlstate == "55P03") return 409;  // another operator was faster, or has a lock
  if (sqlstate == "53000") return 429;                         // more than Session::max_callers
  if (sqlstate == "57014") return 504;                         // statement_timeout
  return 500;
}

template <typename MakeBody>
Handler answer(const char* content_type, MakeBody make_body) {
  return [=](const Request& request, Response& response) {
    try {
      response.set_content(make_body(request), content_type);
    } catch (const DatabaseError& error) {
      response.status = status_of(error.sqlstate);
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

Session& session_for(queries::Work work, Database& database) {
  if (work == queries::Work::changes) return database.changes;
  if (work == queries::Work::repairs) return database.repairs;
  return work == queries::Work::search ? database.search : database.page;
}

bool is_post(const queries::Route& route) {
  return route.work == queries::Work::changes || route.work == queries::Work::repairs;
}

// A header has neither line breaks nor a character set.
std::string percent_encoded(std::string_view text) {
  constexpr std::string_view digits = "0123456789ABCDEF";
  std::string encoded;
  for (const unsigned char c : text) {
    if (c > ' ' && c < 127 && c != '%')
      encoded += static_cast<char>(c);
    else
      encoded += {'%', digits[c >> 4], digits[c & 15]};
  }
  return encoded;
}

// The warnings of a statement travel in a header, so that the body is the statement's answer alone.
Handler statement(const queries::Route& route, Databases& databases) {
  return [route, &databases](const Request& request, Response& response) {
    std::string warnings;
    answer(json, [&](const Request&) {
      std::vector<std::string> parameters;
      if (is_post(route)) parameters.push_back(request.body);
      if (route.parameter != nullptr) parameters.push_back(request.get_param_value(route.parameter));
      return json_of(session_for(route.work, database_of(request, databases)).run(route.sql, parameters, &warnings));
    })(request, response);
    if (!warnings.empty()) response.set_header("Outbox-Warnings", percent_encoded(warnings));
  };
}

// The list must be there when no database answers, so this is the one text that PostgreSQL does not turn into JSON.
std::string labels_of(const Databases& databases) {
  std::string text = "[";
  for (const Database& database : databases) {
    text += text.size() > 1 ? ",\"" : "\"";
    for (const char c : database.label) {
      if (c == '"' || c == '\\') text += '\\';
      text += static_cast<unsigned char>(c) < ' ' ? ' ' : c;
    }
    text += '"';
  }
  return text + ']';
}

}  // namespace

void add_routes(httplib::Server& server, Databases& databases) {
  for (const PageFile& file : page_files())
    server.Get(file.path, answer(file.content_type, [file](const Request&) { return std::string(file.text); }));
  server.Get("/metrics", answer("text/plain; version=0.0.4; charset=utf-8", [&databases](const Request& request) {
               return scrape(database_of(request, databases).metrics);
             }));
  server.Get("/api/databases", answer(json, [&databases](const Request& request) {
               database_of(request, databases);  // A wrong number is refused here as on every route.
               return labels_of(databases);
             }));
  server.Get("/api/history", answer(json, [&databases](const Request& request) {
               return database_of(request, databases).history.json(request.get_param_value("topic"));
             }));
  for (const queries::Route& route : queries::routes) {
    if (is_post(route))
      server.Post(route.path, statement(route, databases));
    else
      server.Get(route.path, statement(route, databases));
  }
}

}  // namespace outbox::console
