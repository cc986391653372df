// Deduplicates the records of a batch by their header `id`. Lifetime: one batch. C++ code.
//
// Ids are not always unique: a stream job that splits a record keeps its headers. So an id is stored with a hash of key and payload, and
// only an equal record is skipped. One that differs is *doubtful*, and so is a replay whose id may have been forgotten
// (inbox/doubtful.sql). A managed database has the same rules in outbox._consume_ids().
#pragma once

#include <deque>
#include <unordered_map>

#include "base/kafka/fetcher.hpp"
#include "receive/fetch/reader.hpp"

namespace outbox::consume {

class Ids {
 public:
  explicit Ids(const Definition& subscription) : subscription_(subscription) {}

  // Reads what is stored of the first `most` records.
  void look_up(const std::deque<kafka::Record>& records, std::size_t most);
  // In the order of the records. False if it is not to act.
  bool take(const kafka::Record& record);
  void take_back_all() { taken_ = {}; }
  // Stores the new ids and the doubtful records.
  void store() const;

  [[nodiscard]] std::int64_t repeats() const { return taken_.repeats; }
  [[nodiscard]] const std::vector<const kafka::Record*>& doubtful() const { return taken_.doubtful; }
  [[nodiscard]] std::size_t doubtful_bytes() const { return taken_.doubtful_bytes; }

 private:
  struct Stored {
    std::int32_t partition;
    std::int64_t offset;
    std::optional<std::int32_t> content;
  };
  struct Taken {
    std::unordered_map<std::string_view, const kafka::Record*> by_id;
    std::vector<const kafka::Record*> with_new_id;
    std::vector<const kafka::Record*> doubtful;
    std::vector<const char*> sqlstates;  // of these
    std::size_t doubtful_bytes = 0;
    std::int64_t repeats = 0;
  };

  void leave_out(const kafka::Record& record, std::optional<std::int32_t> content_of_first);
  void doubt(const kafka::Record& record, const char* sqlstate);
  bool is_forgotten_replay(const kafka::Record& record);

  const Definition& subscription_;
  std::unordered_map<std::string_view, Stored> stored_;
  std::optional<std::int64_t> remembers_since_;  // a TimestampTz
  Taken taken_;
};

}  // namespace outbox::consume
