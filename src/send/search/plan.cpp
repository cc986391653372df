// Offers the planner our scan for each segment that a query reads. Server code.
#include <algorithm>
#include <string_view>
#include <utility>

#include "base/pg/lookup.hpp"
#include "base/pg/sql_version.hpp"
#include "base/shared/shared.hpp"
#include "send/search/conditions.hpp"
#include "send/search/search.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::search {

namespace {

set_rel_pathlist_hook_type previous_paths = nullptr;
planner_hook_type previous_planner = nullptr;
bool reads_log = false;  // the query that is being planned

bool is_ours(const RangeTblEntry* table, std::string_view prefix) {
  return get_rel_namespace(table->relid) == pg::schema_oid() &&
         std::string_view(get_rel_name(table->relid)).starts_with(prefix);
}

// Every table of every query comes by here, so the cheap test is first.
bool is_segment(const RelOptInfo* relation, const RangeTblEntry* table) {
  bool has_brin = false;
  for (int i = 0; i < list_length(relation->indexlist); i++)
    has_brin |= list_nth_node(IndexOptInfo, relation->indexlist, i)->relam == BRIN_AM_OID;
  return has_brin && is_ours(table, "_message_") && OidIsValid(pg::extension_oid()) && !pg::is_sql_too_old();
}

// Statistics know neither keys nor states, and the default of 0.5 % would choose joins for tens of thousands of rows.
double estimate_rows(PlannerInfo* root, const RelOptInfo* segment, const Conditions& found) {
  constexpr double few = 10;
  double rows = segment->rows;
  for (int i = 0; i < list_length(found.conditions); i++) {
    const AttrNumber column = Condition::of_node(static_cast<List*>(list_nth(found.conditions, i))).column;
    if (column == enqueue::Column::key || column == enqueue::Column::message_id) rows = std::min(rows, few);
    if (column != Condition::state) continue;
    shared::Database* database = shared::find(MyDatabaseId);
    const double pending = database ? static_cast<double>(shared::backlog_of(database).messages) : 0;
    const AppendRelInfo* of_log = root->append_rel_array ? root->append_rel_array[segment->relid] : nullptr;
    const int segments = of_log ? root->simple_rel_array[of_log->parent_relid]->nparts : 1;
    rows = std::min(rows, few + pending / std::max(segments, 1));
  }
  return clamp_row_est(rows);
}

Plan* make_plan(PlannerInfo*, RelOptInfo* segment, CustomPath* path, List* target, List* clauses, List*) {
  auto* scan = makeNode(CustomScan);
  scan->scan.plan.targetlist = target;
  scan->scan.plan.qual = extract_actual_clauses(clauses, false);
  scan->scan.scanrelid = segment->relid;
  scan->flags = path->flags;
  scan->custom_private = static_cast<List*>(linitial(path->custom_private));
  scan->custom_exprs = static_cast<List*>(copyObjectImpl(lsecond(path->custom_private)));
  scan->methods = &scan_methods;
  return &scan->scan.plan;
}

const CustomPathMethods path_methods = {"outbox search", make_plan, nullptr};

void add_search(PlannerInfo* root, RelOptInfo* segment) {
  const Conditions found = find_conditions(root, segment);
  if (found.conditions == NIL) return;
  segment->rows = estimate_rows(root, segment, found);
  // It costs less than a sequential scan whatever the conditions are, and more than a lookup in somebody's own B-tree.
  constexpr double for_summaries = 0.002;
  const double share = std::clamp(segment->rows / std::max(segment->tuples, 1.0), for_summaries, 0.9);
  auto* search = makeNode(CustomPath);
  Path& path = search->path;
  path.pathtype = T_CustomScan;
  path.parent = segment;
  path.pathtarget = segment->reltarget;
  path.rows = segment->rows;
  path.total_cost = share * (seq_page_cost * segment->pages +
                             segment->tuples * (cpu_tuple_cost + segment->baserestrictcost.per_tuple));
  search->flags = pg::custom_scan_projects;
  search->custom_private = list_make2(found.conditions, found.values);
  search->methods = &path_methods;
  add_path(segment, &path);
}

void add_paths(PlannerInfo* root, RelOptInfo* relation, Index number, RangeTblEntry* table) {
  if (previous_paths) previous_paths(root, relation, number, table);
  if (table->rtekind != RTE_RELATION || IS_DUMMY_REL(relation)) return;
  if (table->inh) {
    // The joins are planned for what the scans of the segments return.
    if (!reads_log || !is_ours(table, "_message")) return;
    for (int i = 0; i < list_length(relation->pathlist); i++)
      if (const auto* path = static_cast<Path*>(list_nth(relation->pathlist, i)); !path->param_info)
        relation->rows = std::min(relation->rows, path->rows);
    return;
  }
  if (!is_segment(relation, table)) return;
  reads_log = true;
  const bool only_reads =
      root->rowMarks == NIL && (root->parse->commandType == CMD_SELECT || root->parse->commandType == CMD_INSERT);
  if (only_reads && !table->tablesample && bms_is_empty(relation->lateral_relids)) add_search(root, relation);
}

// JIT would compile the expressions of the view for each segment, which takes seconds, and they mostly call functions.
// The hook's arguments differ among the versions of PostgreSQL.
template <class... Arguments>
PlannedStmt* plan(Arguments... arguments) {
  const bool of_outer_query = std::exchange(reads_log, false);
  PlannedStmt* planned = (previous_planner ? previous_planner : standard_planner)(arguments...);
  if (std::exchange(reads_log, of_outer_query)) planned->jitFlags = 0;
  return planned;
}

}  // namespace

void define_planner_hooks() {
  RegisterCustomScanMethods(&scan_methods);
  previous_paths = std::exchange(set_rel_pathlist_hook, add_paths);
  previous_planner = std::exchange(planner_hook, planner_hook_type{plan});
}

}  // namespace outbox::search
