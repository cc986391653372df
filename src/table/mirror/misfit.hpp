// Why a record cannot be written to its table. C++ code.
#pragma once

#include <string>

namespace outbox::mirror {

// An exception. The text is in UTF-8, and quotes no value.
struct Misfit {
  int sqlstate;
  std::string text;
};

}  // namespace outbox::mirror
