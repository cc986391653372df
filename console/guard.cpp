#include "guard.hpp"

#include <optional>
#include <string_view>

#include "secret.hpp"

namespace outbox::console {

namespace {

struct Refusal {
  int status;
  const char* text;
  bool needs_link = false;
};

// A site can make its own name resolve to 127.0.0.1 (DNS rebinding); the browser then sends that name as Host. The port is
// not compared, because an ssh tunnel may have another one.
bool is_loopback(std::string_view host) {
  const size_t colon = host.find_last_not_of("0123456789");
  if (colon != std::string_view::npos && host[colon] == ':') host = host.substr(0, colon);
  return host == "127.0.0.1" || host == "localhost" || host == "[::1]";
}

// A browser lets another origin send a custom header only after a CORS preflight, which the console never grants. Reading
// needs the header too, since a search is expensive. Browsers add Origin to each POST, and no page can forge it.
bool is_from_own_page(const httplib::Request& request, const Options& options) {
  if (!request.has_header("Outbox-Console")) return false;
  if (request.method == "GET") return true;
  const std::string origin = request.get_header_value("Origin");
  const std::string host = request.get_header_value("Host");
  if (options.public_origin.empty())
    return origin == "http://" + host || (options.is_shared && origin == "https://" + host);
  return origin == options.public_origin;
}

// A proxy may send any Host. A site that has rebound its name to a shared console gets no cookie of it.
std::optional<Refusal> refusal_of(const httplib::Request& request, const Options& options,
                                  const std::optional<std::string>& secret) {
  if (!options.is_shared && !is_loopback(request.get_header_value("Host")))
    return Refusal{403, "outbox-console answers only as 127.0.0.1, localhost or [::1]\n"};
  const bool reads = request.method == "GET" || request.method == "HEAD";
  const std::string_view folder = std::string_view(request.path).substr(0, request.path.rfind('/'));
  const bool is_of_api = folder.ends_with("/api");
  if ((!reads || is_of_api) && !is_from_own_page(request, options))
    return Refusal{403, options.login
                            ? "the request does not come from the console's own page: is --public-url right?\n"
                            : "the request does not come from the console's own page\n"};
  // Without this check, every user of the machine could read payloads and discard messages as the console's role.
  if ((!reads || is_of_api) && secret && !is_same_secret(*secret, request.get_header_value("Outbox-Console")))
    return Refusal{403, "open the link that outbox-console printed at its start, or that outbox-relay logged\n", true};
  // cpp-httplib 0.11 compares only Content-Length with the size limit.
  if (!reads && (!request.has_header("Content-Length") || request.has_header("Transfer-Encoding") ||
                 request.has_header("Content-Encoding")))
    return Refusal{411, "the body must have a Content-Length, and be neither chunked nor compressed\n"};
  return std::nullopt;
}

}  // namespace

void guard(httplib::Server& server, const Options& options, const std::optional<std::string>& secret) {
  server.set_default_headers({
      {"Content-Security-Policy",
       "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; base-uri 'none'; "
       "form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"},
      {"Cross-Origin-Opener-Policy", "same-origin"},
      {"Cross-Origin-Resource-Policy", "same-origin"},
      {"X-Content-Type-Options", "nosniff"},
      {"Cache-Control", "no-store"},
  });
  server.set_pre_routing_handler([options, secret](const httplib::Request& request, httplib::Response& response) {
    const std::optional<Refusal> refusal = refusal_of(request, options, secret);
    if (!refusal) return httplib::Server::HandlerResponse::Unhandled;
    response.status = refusal->status;
    if (refusal->needs_link) response.set_header("Outbox-Needs-Link", "1");
    response.set_content(refusal->text, "text/plain; charset=utf-8");
    return httplib::Server::HandlerResponse::Handled;
  });
}

}  // namespace outbox::console
