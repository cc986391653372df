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

int status_of(std::string_view sqlstate) {
  if (sqlstate.starts_with("08")) return 503;                                // connection exception
  if (sqlstate.starts_with("22") || sqlstate.starts_with("54")) return 400;  // data exception, limit exceeded
  if (sqlstate == "42501") return 403;                                       // insufficient_privilege
  if (sqlstate == "P0002" || sqlstate == "55P03") return 409;                // another operator was faster
  if (sqlstate == "53000") return 429;                                       // more than Session::max_callers
  if (sqlstate == "57014") return 504;                                       // statement_timeout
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

// `parameter` names the parameter of the URL that becomes $1.
Handler reading(Session& session, const char* sql, const char* parameter = nullptr) {
  return answer(json, [&session, sql, parameter](const Request& request) {
    return json_of(parameter == nullptr ? session.run(sql) : session.run(sql, {request.get_param_value(parameter)}));
  });
}

Handler changing(Session& session, const char* sql) {
  return answer(json, [&session, sql](const Request& request) { return json_of(session.run(sql, {request.body})); });
}

}  // namespace

void add_routes(httplib::Server& server, Sessions& sessions) {
  for (const PageFile& file : page_files())
    server.Get(file.path, answer(file.content_type, [file](const Request&) { return std::string(file.text); }));
  server.Get("/metrics", answer("text/plain; version=0.0.4; charset=utf-8",
                                [&sessions](const Request&) { return scrape(sessions.metrics); }));
  server.Get("/api/overview", reading(sessions.page, queries::overview));
  server.Get("/api/topics", reading(sessions.page, queries::topics));
  server.Get("/api/dead-letters", reading(sessions.page, queries::dead_letters, "topic"));
  server.Get("/api/dead-letter", reading(sessions.page, queries::dead_letter, "id"));
  server.Get("/api/explain", reading(sessions.search, queries::explain, "id"));
  server.Get("/api/search", reading(sessions.search, queries::search, "key"));
  server.Post("/api/resend", changing(sessions.changes, queries::resend));
  server.Post("/api/correct", changing(sessions.changes, queries::correct));
  server.Post("/api/discard", changing(sessions.changes, queries::discard));
}

}  // namespace outbox::console
