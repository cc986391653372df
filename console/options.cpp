#include "options.hpp"

#include <algorithm>
#include <charconv>
#include <cstdint>
#include <regex>
#include <stdexcept>
#include <string_view>

namespace outbox::console {

const char* const usage =
    R"(outbox-console serves a page about the outbox of each database, and /metrics for Prometheus.

Usage: outbox-console [--port PORT] [--login [--listen ADDRESS] [--public-url URL]]
                      [--source NAME=CONNECTION]... [CONNECTION...]

  CONNECTION   a database name, connection string or URI, as for psql: 'host=db1 dbname=shop user=ops'.
               PGHOST, ~/.pgpass and the other defaults of libpq apply.
               Give one for each database, 32 at most. /metrics is the first, /metrics?db=1 the second.
  --port PORT  the port (default 8432; 0 takes a free one)
  --login      people sign in with their own PostgreSQL role and password, and each change is logged
  --listen ADDRESS
               the address to listen on, for a reverse proxy on another machine (default 127.0.0.1)
  --public-url URL
               the address that people open, such as https://ops.example.com/outbox/
  --source NAME=CONNECTION
               offers a source beside its relay. People sign in to it separately, also without --login.
  --help       shows this text

Without --login, the console prints a secret link at each start. Whoever has it can use the page with the
rights of the database role. /metrics, /livez and /readyz need no secret.
)";

namespace {

constexpr size_t max_databases = 32;

int parse_port(std::string_view text) {
  std::uint16_t port = 0;
  const char* end = text.data() + text.size();
  const auto parsed = std::from_chars(text.data(), end, port);
  if (parsed.ec != std::errc() || parsed.ptr != end)
    throw std::invalid_argument("port \"" + std::string(text) + "\" is not a number from 0 to 65535");
  return port;
}

// A browser writes an origin in lower case, and without the usual port of its scheme.
void parse_public_url(const std::string& url, Options& options) {
  constexpr size_t longest = 1000;
  static const std::regex form(R"(((https?)://(?:[\w.-]+|\[[0-9a-f:]+\]))(:\d+)?((?:/[\w.~-]+)*)/?)",
                               std::regex::icase);
  enum Part { scheme_and_host = 1, scheme, port, path };
  std::smatch parts;
  if (url.size() > longest || !std::regex_match(url, parts, form))
    throw std::invalid_argument("--public-url must be like https://ops.example.com or https://ops.example.com/outbox/");
  std::string origin = parts[scheme_and_host];
  std::ranges::transform(origin, origin.begin(), [](unsigned char c) { return std::tolower(c); });
  options.public_origin =
      parts[port] == (origin.starts_with("https:") ? ":443" : ":80") ? origin : origin + parts.str(port);
  options.public_path = parts[path];
  if (options.public_path.ends_with("/api"))
    throw std::invalid_argument("the path of --public-url cannot end with /api");
}

// Returns "host" for "host=a", and nothing for a name, a URI or several settings.
std::string_view lone_keyword(std::string_view conninfo) {
  const size_t end = conninfo.find_first_not_of("abcdefghijklmnopqrstuvwxyz_");
  if (end == std::string_view::npos || conninfo[end] != '=') return {};
  const size_t space = conninfo.find_first_of(" \t\n");
  return space == std::string_view::npos || conninfo.find('=', space) == std::string_view::npos
             ? conninfo.substr(0, end)
             : "";
}

// Without quotes the shell splits "host=a dbname=b" into two arguments. "service=a service=b" cannot be one connection string,
// so lone settings are databases only if all arguments have the same keyword.
void check_conninfos(const std::vector<std::string>& conninfos) {
  const auto differs = [&](const std::string& other) { return lone_keyword(other) != lone_keyword(conninfos.front()); };
  if (std::any_of(conninfos.begin(), conninfos.end(), differs) ||
      std::count(conninfos.begin(), conninfos.end(), "=") > 0)
    throw std::invalid_argument("too many arguments: put the connection string in quotes");
}

// The name is shown to everybody, so the password of a URI must not become a part of it.
Source parse_source(const std::string& text) {
  const size_t end = text.find_first_of("=:");
  if (end == 0 || end == std::string::npos || text[end] != '=' || end + 1 == text.size())
    throw std::invalid_argument("--source takes a name and a connection, such as 'shop=host=db1 dbname=shop'");
  return {text.substr(0, end), text.substr(end + 1)};
}

}  // namespace

Options parse_options(std::span<char*> arguments) {
  Options options;
  for (size_t i = 0; i < arguments.size(); i++) {
    const std::string_view argument = arguments[i];
    const std::string_view name = argument.substr(0, argument.find('='));
    const auto value = [&]() -> std::string {
      if (name != argument) return std::string(argument.substr(name.size() + 1));
      return ++i < arguments.size() ? arguments[i] : "";
    };
    if (argument == "--help") {
      options.help = true;
    } else if (argument == "--login") {
      options.login = true;
    } else if (name == "--port") {
      options.port = parse_port(value());
    } else if (name == "--listen") {
      options.address = value();
      options.is_shared = true;
    } else if (name == "--public-url") {
      parse_public_url(value(), options);
      options.is_shared = true;
    } else if (name == "--source") {
      options.sources.push_back(parse_source(value()));
    } else if (argument.starts_with('-')) {
      throw std::invalid_argument("unknown option \"" + std::string(argument) + "\"");
    } else {
      options.conninfos.emplace_back(argument);
    }
  }
  if (options.address.empty() || std::ranges::count(options.address, ':') == 1)
    throw std::invalid_argument("--listen takes an address without a port, such as 0.0.0.0");
  if (options.is_shared && !options.login) throw std::invalid_argument("--listen and --public-url need --login");
  if (options.conninfos.empty()) options.conninfos.emplace_back();
  check_conninfos(options.conninfos);
  if (options.conninfos.size() + options.sources.size() > max_databases)
    throw std::invalid_argument("too many databases: one console serves at most " + std::to_string(max_databases));
  return options;
}

}  // namespace outbox::console
