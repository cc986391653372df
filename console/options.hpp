// The command line of outbox-console.
#pragma once

#include <span>
#include <string>

namespace outbox::console {

struct Options {
  std::string conninfo;
  int port = 8432;
  bool help = false;
};

extern const char* const usage;

// Throws std::invalid_argument with a message for the user.
Options parse_options(std::span<char*> arguments);

}  // namespace outbox::console
