// The pauses of the database and of topics, as the worker has read them last. hold.cpp makes them hold.
// Owner: Worker. C++ code.
#pragma once

#include <cstdint>
#include <functional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/pg/postgres.hpp"

namespace outbox::deliver {

class Pauses {
 public:
  // With the snapshot in which the worker has read its situation, which says whether the database is paused.
  void read(Snapshot snapshot);
  // A transaction may pause and then enqueue, and its invalidations come only after its messages can be seen. So each
  // snapshot that reads messages is checked. If it shows other pauses, nothing may be sent before the next read().
  void check(Snapshot snapshot);
  [[nodiscard]] bool are_outdated() const { return are_outdated_; }

  // Of the database, or of a topic.
  [[nodiscard]] bool any() const { return version_.rows > 0; }
  [[nodiscard]] bool has(std::string_view topic) const { return any() && matches(topic); }
  // When the newest pause of a topic was asked for; 0: there is none.
  [[nodiscard]] TimestampTz newest() const { return newest_; }

 private:
  // Rows are never updated, so this changes with each new one.
  struct Version {
    std::uint64_t rows = 0;
    std::uint64_t sum_of_xmins = 0;
    bool operator==(const Version&) const = default;
  };
  // Server code. `patterns` gets those of the topics, unless it is null.
  Version scan(Snapshot snapshot, List** patterns);
  [[nodiscard]] bool matches(std::string_view topic) const;

  Oid of_database_ = InvalidOid;
  Oid of_topics_ = InvalidOid;
  Version version_;
  bool are_outdated_ = false;
  std::set<std::string, std::less<>> names_;
  std::vector<std::string> prefixes_;
  TimestampTz newest_ = 0;
};

}  // namespace outbox::deliver
