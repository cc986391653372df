// The topics whose rows above an id the relay leaves at the source, for lack of room (room.hpp) or of a rule (guard.hpp).
// Owner: a session of Source. C++ code.
//
// A hold begins with the first row that is left, so it says that something waits. The relay skips such rows itself, which
// works with every script. One of 0.9 or newer is told, and then does not send them (managed/source/hold.sql).
#pragma once

#include <functional>
#include <map>

#include "managed/relay/protocol.hpp"

namespace outbox::relay {

class Holds {
 public:
  [[nodiscard]] bool empty() const { return above_.empty(); }
  [[nodiscard]] bool has(const SourceRow& row) const;
  void add(const SourceRow& row);
  // Between two windows, and once the source knows of the holds. True if some have ended.
  bool release_unless(const std::function<bool(std::string_view topic)>& must_stay);

  [[nodiscard]] bool is_untold() const { return is_untold_; }
  Request request(const std::string& relay);

  // For alerts and withdrawals. It is one transaction, if the topics have changed.
  void store(const std::string& source);
  [[nodiscard]] bool is_unstored() const { return is_unstored_; }

 private:
  [[nodiscard]] std::string as_json() const;

  std::map<std::string, std::int64_t, std::less<>> above_;  // by topic; all names are legal
  bool is_untold_ = false;
  bool is_unstored_ = true;  // The table may have those of an earlier session.
};

}  // namespace outbox::relay
