// The topics of a followed schema are withheld while this database does not hold the schema (table/follow/claim.sql).
// Their messages are parked without asking Kafka. Owner: Worker. C++ code.
#pragma once

#include <functional>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "base/pg/postgres.hpp"

namespace outbox::deliver {

class WithheldTopics {
 public:
  // One transaction may withhold a topic and write to it, and its invalidations come only after its messages can be seen. So the list is
  // read with each snapshot that reads messages.
  void read(Snapshot snapshot);
  // nullptr: the topic is not withheld.
  [[nodiscard]] const std::string* reason_for(std::string_view topic) const {
    const auto found = reasons_.find(topic);
    return found == reasons_.end() ? nullptr : &found->second;
  }
  // The topics that were released or have got another reason since the last call.
  std::vector<std::string> take_changed() { return std::exchange(changed_, {}); }

 private:
  std::map<std::string, std::string, std::less<>> reasons_;
  std::vector<std::string> changed_;
};

}  // namespace outbox::deliver
