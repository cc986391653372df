// Gets the text of a client.properties, hands on the options of a server and its user mapping, and what became of each line.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/kafka/client.hpp"
#include "base/kafka/options.hpp"

namespace outbox::config {

struct PastedLine {
  int number = 0;
  std::string property;                  // empty where it may be a piece of a secret
  std::vector<kafka::Property> options;  // understood; none: the line is ignored
  std::string note;                      // never a secret
  bool warns = false;                    // the note is also worth a warning
};

struct Pasted {
  std::vector<PastedLine> lines;
  kafka::Verdict refusal;  // of the first line that cannot be used, with its number
};

// Of two lines that set the same option the later one counts.
Pasted understand_pasted(std::string_view text, bool superuser);

// What belongs to a user goes into the user mapping, also where the server would take it.
kafka::OptionOf place_of(std::string_view name);

// A sentence if the login that these properties choose lacks something, else an empty text.
std::string missing_for_login(const std::vector<kafka::Property>& properties);

}  // namespace outbox::config
