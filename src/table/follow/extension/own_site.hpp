// The followed schemas of the follower's own database, originals and copies. C++ code.
#pragma once

#include "table/follow/site.hpp"

namespace outbox::follow {

class OwnSite final : public Site {
 public:
  // The catalogs of a schema are read again only after a call for one of its tables, or for InvalidOid.
  static void note_relation(Oid changed);

  // A row of outbox._next_task().
  struct Task {
    std::string id;
    std::string work;
    std::string topic;
    std::string name;
    Oid table;
    Oid role;
    bool is_of_copy;
    bool has_begun;
  };

  explicit OwnSite(shared::Worker* slot) : Site(slot, {}) {}

 private:
  Signatures look() override;
  void plan_tasks(Tasks which, const std::string& earlier, const std::string& news) override;
  bool run_next_task(Tasks which) override;

  bool work_on(const Task& task);
  [[nodiscard]] bool backfill(const Task& task) const;

  std::string catalogs_;  // the result of outbox._catalog_signatures()
};

}  // namespace outbox::follow
