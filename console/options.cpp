#include "options.hpp"

#include <charconv>
#include <cstdint>
#include <stdexcept>
#include <string_view>

namespace outbox::console {

const char* const usage = R"(outbox-console serves a page about the outbox of one database, and /metrics for Prometheus.

Usage: outbox-console [--port PORT] [CONNECTION]

  CONNECTION   a database name, connection string or URI, as for psql: 'host=db1 dbname=shop user=ops'.
               PGHOST, ~/.pgpass and the other defaults of libpq apply.
  --port PORT  the port on 127.0.0.1 (default 8432; 0 takes a free one)
  --help       shows this text

There is no login: every user of this machine can use the page with the rights of the database role.
)";

namespace {

int parse_port(std::string_view text) {
  std::uint16_t port = 0;
  const char* end = text.data() + text.size();
  const auto parsed = std::from_chars(text.data(), end, port);
  if (parsed.ec != std::errc() || parsed.ptr != end)
    throw std::invalid_argument("port \"" + std::string(text) + "\" is not a number from 0 to 65535");
  return port;
}

}  // namespace

Options parse_options(std::span<char*> arguments) {
  constexpr std::string_view port_prefix = "--port=";
  Options options;
  for (size_t i = 0; i < arguments.size(); i++) {
    const std::string_view argument = arguments[i];
    if (argument == "--help") {
      options.help = true;
    } else if (argument == "--port") {
      options.port = parse_port(++i < arguments.size() ? arguments[i] : "");
    } else if (argument.starts_with(port_prefix)) {
      options.port = parse_port(argument.substr(port_prefix.size()));
    } else if (argument.starts_with('-')) {
      throw std::invalid_argument("unknown option \"" + std::string(argument) + "\"");
    } else if (options.conninfo.empty()) {
      options.conninfo = argument;
    } else {
      throw std::invalid_argument("too many arguments: put the connection string in quotes");
    }
  }
  return options;
}

}  // namespace outbox::console
