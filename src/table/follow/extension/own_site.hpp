// The followed schemas of the follower's own database, originals and copies. C++ code.
#pragma once

#include "table/follow/site.hpp"

namespace outbox::follow {

class OwnSite final : public Site {
 public:
  // The catalogs are read only after this was set.
  static inline bool relations_changed = true;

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

  using Site::Site;

 private:
  Signatures look() override;
  void plan_tasks(Tasks which) override;
  bool run_next_task(Tasks which) override;

  bool work_on(const Task& task);
  [[nodiscard]] bool backfill(const Task& task) const;

  std::string catalogs_;
  std::string migrations_;
};

}  // namespace outbox::follow
