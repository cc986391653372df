// The table that a comparison takes its rows from: a captured one of this database, or one of a source. C++ code.
#pragma once

#include <functional>
#include <span>

#include "table/compare/states.hpp"

namespace outbox::compare {

class Original {
 public:
  using Take = std::function<void(std::span<const KeyState>)>;

  Original() = default;
  Original(const Original&) = delete;
  Original& operator=(const Original&) = delete;
  virtual ~Original() = default;

  virtual Published describe() = 0;
  // `take` gets the rows that meet the condition, some at a time. They are at least as new as the messages that `log` sees.
  virtual void read_rows(Snapshot log, States& states, const Take& take) = 0;
  // Waits until the messages of those rows are published or dead.
  virtual void await_published(const char* topic) = 0;
  // After the topic was read: an error unless each later change on it has passed through the log of this database.
  virtual void require_whole_log() {}
};

// Its table and partitions are locked.
class OwnTable final : public Original {
 public:
  OwnTable(Oid table, Oid function) : table_(table), function_(function) {}

  Published describe() override;
  void read_rows(Snapshot log, States& states, const Take& take) override;
  void await_published(const char* topic) override;

 private:
  void read_leaf(Oid oid, Snapshot snapshot, States& states, const Take& take) const;

  Oid table_;
  Oid function_;
};

}  // namespace outbox::compare
