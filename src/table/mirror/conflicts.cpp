// Tries dead records again: those that a unique index has refused, all after the table was altered (mirror.hpp), and the
// deletes in a repair. C++ code.
#include <algorithm>

#include "base/pg/error.hpp"
#include "table/mirror/mirror.hpp"
#include "table/mirror/signs.hpp"

namespace outbox::mirror {

bool Mirror::may_retry() const {
  return subtransactions_ < 2 * most_subtransactions &&
         (failed_retries_ < 2 * most_subtransactions || std::chrono::steady_clock::now() < retry_until_);
}

bool Mirror::write_conflicts(std::span<const Input> dead, Method method) {
  if (try_to_write(dead, method)) {
    failed_retries_++;
    return false;
  }
  std::ranges::for_each(dead, settle_conflict);
  retried_ += dead.size();
  return true;
}

// Writes the records whose values are free by now. They keep their order, so none is written after a later one of its key. Returns
// how many it has not tried.
std::size_t Mirror::write_free(std::span<const Input> dead) {
  for (std::size_t count = dead.size(); !dead.empty() && may_retry();) {
    count = std::min(count, dead.size());
    const bool is_written = write_conflicts(dead.first(count), Method::update);
    if (is_written || count == 1) dead = dead.subspan(count);
    count = is_written ? 2 * count : (count + 1) / 2;
  }
  return dead.size();
}

// They are tried in the order in which they have failed, and the next batch goes on where this one has ended.
void Mirror::retry_due() {
  std::vector<Input> due = load_due(target_);
  std::ranges::sort(due, {}, &Input::failed_at);
  const std::size_t tried = due.size() - write_free(due);
  if (due.empty() || tried > 0) note_retried(target_, due.empty() ? nullptr : &due[tried - 1]);
}

// Records that wait for each other can only be written together. Those that wait for another row are searched for and left out.
void Mirror::write_swapped(std::vector<Input> dead) {
  while (dead.size() > 1 && !write_conflicts(dead, Method::reinsert) && may_retry()) {
    std::size_t fitting = 0;
    for (std::size_t failing = dead.size(); failing - fitting > 1;) {
      const std::size_t middle = (fitting + failing) / 2;
      (would_fit(dead, middle) ? fitting : failing) = middle;
    }
    dead.erase(dead.begin() + static_cast<std::ptrdiff_t>(fitting));
  }
}

// One record that is written may free the value for another, or settle it, so the records are loaded again after each pass.
void Mirror::retry_conflicts() {
  MemoryContext loaded =
      pg::call([] { return AllocSetContextCreate(CurrentMemoryContext, "outbox conflicts", ALLOCSET_DEFAULT_SIZES); });
  const auto load = [&] {
    pg::call([loaded] { MemoryContextReset(loaded); });
    MemoryContext before = MemoryContextSwitchTo(loaded);
    std::vector<Input> conflicts = load_dead(target_, {UUIDOID, 0, true});
    MemoryContextSwitchTo(before);
    return conflicts;
  };
  std::vector<Input> dead = load();
  // Where there are too many for one batch, each batch begins with another.
  const auto now = static_cast<std::size_t>(pg::call([] { return GetCurrentTimestamp(); }));
  for (std::size_t first = std::ssize(dead) > most_subtransactions ? now % dead.size() : 0;; first = 0) {
    const std::size_t before = retried_;
    write_free(std::span(dead).subspan(first));
    if (retried_ > before)
      dead = load();
    else if (first == 0)
      break;
  }
  failed_retries_ = 0;
  // A swap takes a DELETE and an INSERT, which ordinary triggers must not mistake for the original's.
  if (target_.as_replica || !target_.has_triggers) write_swapped(std::move(dead));
}

std::size_t Mirror::retry_dead() {
  retry_until_ = std::chrono::steady_clock::now() + limits_.batch;
  if (target_.has_due) retry_due();
  failed_retries_ = 0;
  if (target_.has_conflicts) retry_conflicts();
  if (retried_ > 0) note_losses(target_, reader_);
  return retried_;
}

std::optional<TimestampTz> Mirror::retry_deletes(TimestampTz failed_after) {
  std::vector<Input> deletes = load_deletes(target_, failed_after);
  if (deletes.empty()) return std::nullopt;
  std::ranges::sort(deletes, {}, &Input::failed_at);
  retry_until_ = std::chrono::steady_clock::now() + limits_.batch;
  const std::size_t tried = deletes.size() - write_free(deletes);
  return tried > 0 ? deletes[tried - 1].failed_at : failed_after;
}

}  // namespace outbox::mirror
