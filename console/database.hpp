// A configured database, and the connections of one role to it.
#pragma once

#include <deque>
#include <optional>
#include <semaphore>
#include <string>

#include "history.hpp"
#include "session.hpp"

namespace outbox::console {

// A connection for each kind of work, so that a slow search or a locked dead letter delays neither /metrics nor the curves.
struct Sessions {
  static constexpr int count = 6;

  Sessions(const std::string& conninfo, const Credentials* person)
      : metrics(conninfo, person),
        page(conninfo, person),
        search(conninfo, person),
        changes(conninfo, person),
        redirects(conninfo, person, Session::Transactions::untimed_block),
        repairs(conninfo, person, Session::Transactions::autocommit) {}

  Session metrics;
  Session page;
  Session search;
  Session changes;
  Session redirects;
  Session repairs;
};

struct Database {
  enum class Kind { ordinary, relay, source };

  Database(size_t place, const std::string& given, Kind its_kind, const std::string& source_name = "")
      : number(place),
        kind(its_kind),
        conninfo(given),
        name(name_of(given)),
        public_name(kind == Kind::ordinary ? name
                    : kind == Kind::relay  ? "relay"
                                           : "source " + source_name),
        label(kind == Kind::ordinary ? label_of(given) : public_name),
        own(given, nullptr),
        readiness(given, nullptr) {
    if (kind != Kind::source) history.emplace(own.metrics, label);
  }

  size_t number;
  Kind kind;  // A relay is the only CONNECTION beside --source. In a source the console has no role of its own.
  std::string conninfo;
  std::string name;
  std::string public_name;  // has no host, since the login page shows it to everybody
  std::string label;
  Sessions own;  // With --login, only the history uses them.
  // /readyz needs no login, so its callers must not take the turns of those who have one.
  Session readiness;
  // The requests of all people together have as many threads as those of one role.
  std::counting_semaphore<> threads{std::ptrdiff_t{Sessions::count} * Turns::max_callers};
  std::optional<History> history;
};

// In the order of the command line, with the sources last. A deque never moves its elements, to which threads refer.
using Databases = std::deque<Database>;

}  // namespace outbox::console
