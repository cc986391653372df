// The topics whose rows above an id the relay leaves at the source, for lack of room (room.hpp) or of a rule (guard.hpp,
// rules.hpp). Owner: a session of Source. C++ code.
//
// A hold begins with the first row that is left, so it says that something waits. The source is told, and then does not
// send such rows (managed/source/hold.sql). Until then the relay skips them itself.
#pragma once

#include <functional>
#include <map>

#include "managed/relay/protocol.hpp"

namespace outbox::relay {

// The reason for holding a topic back.
enum class Lack : std::uint8_t { nothing, rule, room };

class Holds {
 public:
  [[nodiscard]] bool empty() const { return by_topic_.empty(); }
  [[nodiscard]] bool has(const SourceRow& row) const;
  void add(const SourceRow& row, Lack lack);
  // Between two windows, and once the source knows of the holds. True if some have ended.
  bool release(const std::function<Lack(std::string_view topic)>& lack_of);

  [[nodiscard]] bool is_untold() const { return is_untold_; }
  Request request(const std::string& relay);

  // For alerts and withdrawals. It is one transaction, if the topics have changed.
  void store(const std::string& source);
  [[nodiscard]] bool is_unstored() const { return is_unstored_; }

 private:
  struct Hold {
    std::int64_t above = 0;
    Lack lack = Lack::nothing;
  };
  [[nodiscard]] std::string as_json(std::string (*value_of)(const Hold&)) const;

  std::map<std::string, Hold, std::less<>> by_topic_;  // All names are legal.
  bool is_untold_ = false;
  bool is_unstored_ = true;  // The table may have those of an earlier session.
};

}  // namespace outbox::relay
