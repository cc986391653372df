// The followed schemas of the follower's own database, originals and copies. C++ code.
#pragma once

#include "table/follow/site.hpp"

namespace outbox::follow {

class OwnSite final : public Site {
 public:
  // The catalogs are read only after this was set.
  static inline bool relations_changed = true;

  using Site::Site;

 private:
  Signatures look() override;
  void plan_tasks() override;
  bool run_next_task() override;

  std::string catalogs_;
  std::string migrations_;
};

}  // namespace outbox::follow
