// The follower *visits* a source when that or Kafka has news for it, and leaves when all is done. C++ code, outside of transactions.
#pragma once

#include <map>

#include "base/process/retry.hpp"
#include "table/follow/sources/source_site.hpp"

namespace outbox::follow {

class Sources {
 public:
  explicit Sources(shared::Worker* slot) : slot_(slot) {}

  // Gives each visit a turn, and returns whether a task has run. The failure of a source is stored, and is not raised.
  bool turn();
  void watch_soon() {
    for (auto& [name, source] : sources_)
      if (source.visit) source.visit->watch_soon();
  }
  void leave() { sources_.clear(); }

 private:
  struct Source {
    std::string signature;
    bool has_news = true;
    std::optional<SourceSite> visit;
    Site::Planned planned;  // by the last visit, unless that has failed
    process::Retry after_error{std::chrono::milliseconds(250), std::chrono::seconds(30)};
  };

  void read_signatures();
  bool turn_of(const std::string& name, Source& source);

  shared::Worker* slot_;
  std::map<std::string, Source> sources_;
};

}  // namespace outbox::follow
