// The command line of outbox-console.
#pragma once

#include <span>
#include <string>
#include <vector>

namespace outbox::console {

// A managed database in which the console has no role of its own.
struct Source {
  std::string name;
  std::string conninfo;
};

struct Options {
  std::vector<std::string> conninfos;  // at least one
  std::vector<Source> sources;
  int port = 8432;
  bool help = false;
  bool login = false;
  std::string address = "127.0.0.1";
  bool is_shared = false;     // --listen or --public-url was given
  std::string public_origin;  // as a browser sends it; empty without --public-url
  std::string public_path;    // without a slash at its end

  [[nodiscard]] bool has_logins() const { return login || !sources.empty(); }
};

extern const char* const usage;

// Throws std::invalid_argument with a message for the user.
Options parse_options(std::span<char*> arguments);

}  // namespace outbox::console
