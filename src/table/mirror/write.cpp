#include "table/mirror/write.hpp"

#include <algorithm>
#include <functional>

#include "base/pg/error.hpp"
#include "table/mirror/load.hpp"
#include "table/mirror/misfit.hpp"
#include "table/mirror/statement.hpp"

namespace outbox::mirror {

namespace {

using Changes = std::vector<const Change*>;

int compare_keys(Target& target, const Change& one, const Change& other) {
  return pg::call([&] {
    for (Ordered& part : target.key)
      if (const int order = part.compare(one.values[part.column], other.values[part.column])) return order;
    return 0;
  });
}

// After a delete, a row has defaults in the columns that its record lacks, and may begin with any version.
bool replaces(Target& target, const Change& later, const Change& earlier) {
  if (later.deletes) return true;
  if (earlier.deletes) return !target.version && later.is_whole(target);
  if (!later.covers(earlier)) return false;
  if (!target.version) return true;
  const int column = target.version->column;
  return pg::call([&] { return target.version->compare(later.values[column], earlier.values[column]); }) >= 0;
}

// A round keeps the order of the records, so a unique value that one row gives up is mostly free when the next row takes it.
std::vector<Changes> rounds_of(Target& target, std::span<const Change> changes) {
  Changes sorted;
  for (const Change& change : changes) sorted.push_back(&change);
  std::ranges::stable_sort(
      sorted, [&](const Change* one, const Change* other) { return compare_keys(target, *one, *other) < 0; });
  std::vector<Changes> rounds;
  Changes of_key;
  for (std::size_t i = 0; i < sorted.size(); i++) {
    while (!of_key.empty() && replaces(target, *sorted[i], *of_key.back())) of_key.pop_back();
    of_key.push_back(sorted[i]);
    if (i + 1 < sorted.size() && compare_keys(target, *sorted[i], *sorted[i + 1]) == 0) continue;
    rounds.resize(std::max(rounds.size(), of_key.size()));
    for (std::size_t round = 0; round < of_key.size(); round++) rounds[round].push_back(of_key[round]);
    of_key.clear();
  }
  for (Changes& round : rounds) std::ranges::sort(round);
  return rounds;
}

bool are_alike(const Change* one, const Change* other) { return std::ranges::equal(one->given, other->given); }

void upsert(const Target& target, std::span<const Change* const> alike, Method method) {
  Statements statements(target, alike);
  if (method == Method::reinsert) statements.reinsert_all();
  statements.reinsert_for_identity();
  const bool may_be_older =
      target.version && std::ranges::any_of(alike, [](const Change* one) { return one->input->is_overtaken; });
  if (statements.update(target.skips_equal && !may_be_older) == alike.size()) return;
  if (may_be_older)
    throw Misfit{ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                 "a newer version has written a part of the row: send the whole row again, or discard the record"};
  statements.insert();
}

// The new rows come last, since they may take unique values that the others give up.
void write_alike(const Target& target, Changes alike, Method method) {
  const Changes new_rows = take_new_rows(target, alike);
  if (!alike.empty()) target.appends() ? Statements(target, alike).insert() : upsert(target, alike, method);
  load_rows(target, new_rows);
}

void write_round(const Target& target, Changes round, Method method) {
  Changes need_row;
  for (const Change* change : round)
    if (change->without_row) need_row.push_back(change);
  if (!need_row.empty() && !Statements(target, need_row).have_rows())
    throw Misfit{ERRCODE_NO_DATA_FOUND, need_row[0]->without_row};
  auto rest = std::stable_partition(round.begin(), round.end(), std::mem_fn(&Change::deletes));
  if (rest != round.begin()) Statements(target, {round.begin(), rest}).remove();
  while (rest != round.end()) {
    const auto end = std::stable_partition(rest, round.end(), std::bind_front(are_alike, *rest));
    write_alike(target, {rest, end}, method);
    rest = end;
  }
}

// Rows are appended in the order of their records, which a default from a sequence shows.
void append_rows(const Target& target, std::span<const Change> changes) {
  Changes alike;
  for (const Change& change : changes) {
    if (!alike.empty() && !are_alike(alike.back(), &change))
      write_alike(target, std::exchange(alike, {}), Method::update);
    alike.push_back(&change);
  }
  write_alike(target, alike, Method::update);
}

}  // namespace

Changes write_changes(Target& target, std::span<const Change> changes, Method method) {
  Changes written;
  if (target.appends()) {
    append_rows(target, changes);
    return written;
  }
  for (const Changes& round : rounds_of(target, changes)) {
    write_round(target, round, method);
    written.insert(written.end(), round.begin(), round.end());
  }
  return written;
}

}  // namespace outbox::mirror
