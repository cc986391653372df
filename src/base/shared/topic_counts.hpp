// How many messages of each topic a database has published, for outbox.metrics. In shared memory: a hash table without deletion, which
// workers read without a lock. Server code that raises no error.
#pragma once

#include <string_view>

#include "base/pg/postgres.hpp"

namespace outbox::shared {

struct TopicCounts {
  // Prometheus keeps a series for each, so further topics are counted together.
  static constexpr uint32 most = 256;

  struct Entry {
    pg_atomic_uint32 length;  // of the name; 0: the entry is free
    pg_atomic_uint64 published;
    char name[256];
  };
  Entry entries[most + most / 2];
  pg_atomic_uint32 used;
  pg_atomic_uint64 of_others;

  void initialize();
  // Under Shared::lock.
  void reset();
  void add(std::string_view topic, int64 messages);

 private:
  Entry* find(std::string_view topic);
};

}  // namespace outbox::shared
