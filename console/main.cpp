// outbox-console serves a page and Prometheus' metrics for some databases. It writes no file, so any signal may end it.
#include <sys/prctl.h>

#include <cerrno>
#include <iostream>
#include <optional>
#include <system_error>

#include "guard.hpp"
#include "options.hpp"
#include "routes.hpp"
#include "secret.hpp"
#include "server.hpp"

namespace outbox::console {

namespace {

constexpr size_t link_secret_digits = 32;  // 128 bits

int bind_port(httplib::Server& server, const std::string& address, int port) {
  // cpp-httplib's default is SO_REUSEPORT, with which the consoles of two databases would share a port without an error.
  server.set_socket_options([](int socket) {
    const int on = 1;
    setsockopt(socket, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on));
  });
  const int bound = port == 0 ? server.bind_to_any_port(address) : server.bind_to_port(address, port) ? port : -1;
  const int error = errno;
  if (bound < 0)
    throw std::system_error(error, std::generic_category(),
                            "cannot listen on port " + std::to_string(port) + " of " + address);
  return bound;
}

// Without the name of a database, libpq would take that of the role which somebody types. A core dump would have the passwords.
void prepare_for_logins(const Options& options) {
  for (const std::string& conninfo : options.conninfos)
    if (options.login && name_of(conninfo).empty())
      throw std::invalid_argument("with --login, each connection must name its database");
  prctl(PR_SET_DUMPABLE, 0);
}

void add_databases(const Options& options, Databases& databases) {
  using Kind = Database::Kind;
  const Kind kind = options.conninfos.size() == 1 && !options.sources.empty() ? Kind::relay : Kind::ordinary;
  for (const std::string& conninfo : options.conninfos) databases.emplace_back(databases.size(), conninfo, kind);
  for (const Source& source : options.sources)
    databases.emplace_back(databases.size(), source.conninfo, Kind::source, source.name);
}

// A password is offered to all databases that share its login. A source may belong to another team, which must get
// neither the passwords of the relay nor those of other sources.
std::vector<Logins*> add_logins(const Options& options, const Databases& databases, std::deque<Logins>& logins) {
  std::vector<Logins*> of_databases(options.conninfos.size(),
                                    options.login ? &logins.emplace_back(databases) : nullptr);
  while (of_databases.size() < databases.size()) of_databases.push_back(&logins.emplace_back(databases));
  return of_databases;
}

// The secret is given out only here. Other users can read a command line, and programs inherit an environment.
void announce(const Options& options, int port, const std::optional<std::string>& secret) {
  const std::string url = "http://" + options.address + ':' + std::to_string(port) + '/';
  std::cout << "outbox-console: listening on " << url << '\n';
  if (secret) std::cout << "outbox-console: open this secret link: " << url << "?secret=" << *secret << '\n';
  std::cout << std::flush;
}

int serve(const Options& options) {
  if (options.has_logins()) prepare_for_logins(options);
  Databases databases;
  std::deque<Logins> logins;
  Server server;
  // Threads remain for the files of the page and for the other databases when sessions have their most callers.
  // The further session of a database is that of /readyz.
  server.new_task_queue = [&] {
    const size_t queues = databases.size() * (Sessions::count + 1 + (logins.empty() ? 0 : Logins::gates)) + 1;
    return new httplib::ThreadPool(queues * Turns::max_callers);
  };
  const auto secret = options.login ? std::nullopt : std::optional(new_secret(link_secret_digits));
  guard(server, options, secret);
  // The port comes first, so that a console that cannot listen ends without waiting for a database.
  const int port = bind_port(server, options.address, options.port);
  add_databases(options, databases);
  add_routes(server, {options, databases, add_logins(options, databases, logins)});
  announce(options, port, secret);
  return server.listen_after_bind() ? 0 : 1;
}

}  // namespace

}  // namespace outbox::console

int main(int argc, char** argv) {
  namespace console = outbox::console;
  try {
    const console::Options options = console::parse_options({argv + 1, argv + argc});
    if (!options.help) return console::serve(options);
    std::cout << console::usage;
    return 0;
  } catch (const std::invalid_argument& error) {
    std::cerr << "outbox-console: " << error.what() << "\nTry \"outbox-console --help\".\n";
    return 2;
  } catch (const std::exception& error) {
    std::cerr << "outbox-console: " << error.what() << '\n';
    return 1;
  }
}
