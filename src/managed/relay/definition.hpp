// The sources of this database, and how each is reached, from its foreign server and user mapping. C++ code, in a transaction.
#pragma once

#include <optional>

#include "managed/relay/link.hpp"

namespace outbox::relay {

// The one option of a source's foreign server that is not libpq's.
constexpr const char* identity_option = "outbox.identity";

struct Definition {
  std::string name;
  std::string relay;               // tells this relay from any other, for the source
  std::optional<Options> options;  // none: its foreign server is gone
  int timeout_ms = 0;
  std::string added_in;  // the transaction of the last outbox.add_source(): each call makes a new connection
  std::string identity;  // as given to it; empty: none
  bool operator==(const Definition&) const = default;

  // The user, hosts, ports and database of its connection string, by which a source tells its relays from those of a clone.
  // An identity takes the place of the first three.
  [[nodiscard]] std::string address() const;
};

// The sources that were added in this generation of the database's identity.
std::vector<Definition> read_definitions(std::int32_t generation);

// nullopt: the source has no foreign server.
std::optional<Options> read_options(const char* name);

}  // namespace outbox::relay
