#include "receive/consume/crew.hpp"

#include <algorithm>

#include "base/pg/error.hpp"

namespace outbox::consume {

Crew::Crew(const process::Place& self) : self_(self.process) {
  for (int process = shared::place_of(shared::Role::consumer); process <= shared::last_consumer(); process++) {
    if (process != self_ && !shared::is_expected(self.database, process)) continue;
    shared::Worker* worker = shared::worker_at(self.database, process);
    char long_call[sizeof worker->subscription] = "";
    const bool works = pg::call([&] {
      LWLockAcquire(shared::get()->lock, LW_SHARED);
      const bool running = pg_atomic_read_u32(&worker->pid) != 0 && worker->state == shared::WorkerState::running;
      if (shared::is_in_long_call(worker)) strlcpy(long_call, worker->subscription, sizeof long_call);
      LWLockRelease(shared::get()->lock);
      return running;
    });
    if (works || process == self_) members_.push_back({process, long_call});
  }
}

// The readers are dealt out in turn. A process in a long call keeps only that subscription, and the next one takes the rest of its share.
std::vector<Definition> Crew::share_of(const std::vector<Definition>& all) const {
  std::vector<Definition> share;
  for (std::size_t i = 0; i < all.size(); i++) {
    if (all[i].kind != Kind::group && std::ranges::find(members_, all[i].name, &Member::long_call) != members_.end())
      continue;
    std::size_t member = i % members_.size();
    while (members_[member].process != self_ && !members_[member].long_call.empty())
      member = (member + 1) % members_.size();
    if (members_[member].process == self_) share.push_back(all[i]);
  }
  return share;
}

}  // namespace outbox::consume
