#include "table/mirror/plans.hpp"

#include <algorithm>
#include <array>
#include <utility>

namespace outbox::mirror {

namespace {

struct Kept {
  SPIPlanPtr plan = nullptr;
  TimestampTz made_at = 0;

  [[nodiscard]] bool is_for(const char* sql, Oid parameter) const {
    return plan && SPI_getargtypeid(plan, 0) == parameter &&
           strcmp(static_cast<CachedPlanSource*>(linitial(SPI_plan_get_plan_sources(plan)))->query_string, sql) == 0;
  }
};

SPIPlanPtr prepare(const char* sql, Oid parameter) {
  SPIPlanPtr plan = SPI_prepare_cursor(sql, 1, &parameter, CURSOR_OPT_GENERIC_PLAN);
  if (!plan) elog(ERROR, "cannot prepare \"%s\"", sql);
  return plan;
}

// The planner would rather scan a table of some 100,000 rows than look up 1,000 keys, though these are mostly in memory. The
// settings hold for this plan only, and not for the table's triggers.
SPIPlanPtr plan_by_index(SPIPlanPtr plan) {
  const int level = NewGUCNestLevel();
  for (const char* setting :
       {"enable_seqscan", "enable_hashjoin", "enable_mergejoin", "enable_bitmapscan", "enable_memoize", "jit"})
    (void)set_config_option(setting, "off", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
  if (CachedPlan* made = SPI_plan_get_cached_plan(plan))
    ReleaseCachedPlan(made, made->is_saved ? CurrentResourceOwner : nullptr);
  AtEOXact_GUC(true, level);
  return plan;
}

}  // namespace

SPIPlanPtr new_plan(const char* sql, Oid parameter) { return plan_by_index(prepare(sql, parameter)); }

// PostgreSQL plans anew when a table is altered, but not when it grows. So a plan serves only for a second.
SPIPlanPtr kept_plan(const char* sql, Oid parameter) {
  static std::array<Kept, 32> all;
  const TimestampTz now = GetCurrentTimestamp();
  for (Kept& kept : all)
    if (kept.plan && std::abs(now - kept.made_at) > USECS_PER_SEC) SPI_freeplan(std::exchange(kept, {}).plan);
  auto* kept = std::ranges::find_if(all, [=](const Kept& one) { return one.is_for(sql, parameter); });
  if (kept == all.end()) {
    kept = std::ranges::find(all, nullptr, &Kept::plan);
    if (kept == all.end()) return new_plan(sql, parameter);
    SPIPlanPtr plan = prepare(sql, parameter);
    SPI_keepplan(plan);
    *kept = {plan, now};
  }
  return plan_by_index(kept->plan);
}

}  // namespace outbox::mirror
