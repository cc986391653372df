#include "table/follow/extension/own_site.hpp"

#include <algorithm>
#include <array>
#include <span>
#include <utility>

#include "base/process/transaction.hpp"
#include "table/capture/backfill/chunk.hpp"
#include "table/capture/backfill/steps.hpp"
#include "table/capture/state.hpp"
#include "table/compare/unasked.hpp"
#include "table/follow/task.hpp"

namespace outbox::follow {

namespace {

using compare::Occasion;

using Task = OwnSite::Task;

std::optional<Task> next_task(bool only_urgent) {
  static pg::Statement next{
      "SELECT * FROM outbox._next_task(outbox._may_publish()) "
      "WHERE $1 AND EXISTS (TABLE outbox._follow_task) AND NOT outbox._has_copied_servers()"};
  static pg::Statement has_urgent{"SELECT EXISTS (SELECT FROM outbox._follow_task WHERE is_urgent)"};
  std::optional<Task> task;
  const process::Transaction transaction(true);
  const bool may_have_one = !only_urgent || pg::call([] { return has_urgent()[0].boolean(1); });
  for (const pg::Row& row : pg::call([may_have_one] { return next(may_have_one); })) {
    const auto text = [&row](int column) { return pg::call([&] { return row.text(column); }); };
    constexpr int is_urgent = 9;
    if (only_urgent && !row.boolean(is_urgent)) break;
    task = {text(1), text(2), text(3), text(4), row.oid(5), row.oid(6), row.boolean(7), row.boolean(8)};
  }
  transaction.commit();
  return task;
}

// Server code.
void compare_or_repair(const Task& task, Occasion occasion, bool deletes) {
  if (!task.is_of_copy)
    compare::repair_unasked(task.table, occasion, deletes);
  else if (task.work == "repair")
    compare::repair_mirror_unasked(task.table, occasion, deletes);
  else
    compare::verify_mirror_unasked(task.table);
}

// An invalidation must not allocate, so the list has a fixed size.
struct ChangedRelations {
  std::array<Oid, 1024> oids{};
  std::size_t count = 0;
  bool are_all = false;
};
ChangedRelations changed_relations{.are_all = true};

void store_outcome(const Task& task, const Outcome& outcome) {
  const process::Transaction transaction(true);
  pg::call([&] {
    if (outcome.failure)
      pg::sql("SELECT outbox._fail_task($1::uuid, $2, $3)", task.id.c_str(), outcome.failure->sqlstate.c_str(),
              outcome.failure->text.c_str());
    else
      pg::sql("SELECT outbox._end_task($1::uuid, $2)", task.id.c_str(), outcome.is_done);
  });
  transaction.commit();
}

}  // namespace

void OwnSite::note_relation(Oid changed) {
  auto& [oids, count, are_all] = changed_relations;
  are_all |= !OidIsValid(changed) || count == oids.size();
  if (!are_all && std::ranges::count(std::span(oids).first(count), changed) == 0) oids.at(count++) = changed;
}

// The list is taken before the snapshot, which therefore shows all of those changes.
Site::Signatures OwnSite::look() {
  static pg::Statement tend{"SELECT outbox._tend_readings()"};
  static pg::Statement watch{
      "SELECT migrations, news, catalogs::text "
      "FROM outbox._catalog_signatures($1::jsonb, string_to_array(rtrim($2), ' ')::oid[]) AS catalogs, "
      "outbox._signatures(catalogs)"};
  const ChangedRelations changed = std::exchange(changed_relations, {});
  std::string oids;
  for (const Oid oid : std::span(changed.oids).first(changed.count)) oids += std::to_string(oid) + ' ';
  const process::Transaction transaction(true);
  const auto [migrations, news, catalogs] = pg::call([&] {
    tend();
    const pg::Row row = watch(changed.are_all ? "{}" : catalogs_.c_str(), oids.c_str())[0];
    return std::array{row.text(1), row.text(2), row.text(3)};
  });
  catalogs_ = catalogs;
  Signatures seen{migrations, news};
  transaction.commit();
  return seen;
}

void OwnSite::plan_tasks(Tasks which, const std::string& earlier, const std::string& news) {
  static pg::Statement plan{"SELECT outbox._plan_tasks(outbox._schemas_with_news($1, $2))"};
  static pg::Statement plan_urgent{"SELECT outbox._plan_urgent_tasks(outbox._schemas_with_news($1, $2))"};
  const process::Transaction transaction(true);
  pg::call([&] { (which == Tasks::all ? plan : plan_urgent)(earlier.c_str(), news.c_str()); });
  transaction.commit();
}

bool OwnSite::backfill(const Task& task) const {
  bool has_begun = task.has_begun;
  return backfill_for_a_while([&] {
    return pg::call([&] {
      if (has_begun && capture::waits_for_backlog()) return Chunk::waits;
      return capture::send_chunk(task.table, !std::exchange(has_begun, true)).finished ? Chunk::last : Chunk::sent;
    });
  });
}

// Work that fits into one transaction is done by outbox._begin_task() itself. False if the task has more to do.
bool OwnSite::work_on(const Task& task) {
  const pg::Row order = pg::call([&task] {
    if (!task.is_of_copy && (task.work == "complete" || task.work == "end"))
      compare::await_published(task.topic.c_str());
    // Only the check for deadlocks makes autovacuum give way, and our wait for a lock would end before that.
    if (task.work == "alter")
      (void)set_config_option("deadlock_timeout", "20ms", PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
    return capture::call_state("SELECT * FROM outbox._begin_task($1::uuid)", task.id.c_str())[0];
  });
  enum : int { goes_on = 1, has_cause, deletes };
  if (!order.boolean(goes_on)) return true;
  if (task.work == "backfill") return backfill(task);
  give_way_to_migrations(task.id);
  const Occasion occasion = order.boolean(has_cause) ? Occasion::cause : Occasion::no_cause;
  pg::call([&] { compare_or_repair(task, occasion, order.boolean(deletes)); });
  return true;
}

bool OwnSite::run_next_task(Tasks which) {
  const std::optional<Task> next = next_task(which == Tasks::urgent);
  if (!next) return false;
  const Task& task = *next;
  show(task.work + ' ' + task.name);
  // A chunk of a backfill locks its table itself, and keeps nothing of it for the next one.
  run_task(
      task.role, task.work == "backfill" ? InvalidOid : task.table, "SELECT outbox._check_task('" + task.id + "')",
      [&] { return work_on(task); }, [&task](const Outcome& outcome) { store_outcome(task, outcome); });
  return true;
}

}  // namespace outbox::follow
