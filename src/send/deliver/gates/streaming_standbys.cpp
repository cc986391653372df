#include "send/deliver/gates/streaming_standbys.hpp"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <array>
#include <vector>

#include "base/pg/error.hpp"
#include "base/shared/shared.hpp"

namespace outbox::deliver {

namespace {

constexpr const char* standby_file = PGSTAT_STAT_PERMANENT_DIRECTORY "/outbox.standby";

// Server code. Without a position unless this walsender streams, and its client replays. pg_receivewal and the WAL stream of
// a base backup replay nothing, and a logical walsender is connected to a database.
standby::Sender as_streaming(WalSnd* sender) {
  SpinLockAcquire(&sender->mutex);
  const standby::Sender found{sender->pid, sender->flush};
  const bool is_streaming = sender->state == WALSNDSTATE_STREAMING && sender->apply != InvalidXLogRecPtr;
  SpinLockRelease(&sender->mutex);
  const PGPROC* process = is_streaming ? BackendPidGetProc(found.pid) : nullptr;
  return process && !OidIsValid(process->databaseId) ? found : standby::Sender{};
}

std::vector<standby::Sender> streaming_senders() {
  std::vector<standby::Sender> senders;
  for (int i = 0; i < max_wal_senders; i++) {
    if (WalSndCtl->walsnds[i].pid == 0) continue;
    const standby::Sender sender = pg::call([i] { return as_streaming(&WalSndCtl->walsnds[i]); });
    if (sender.flushed != InvalidXLogRecPtr) senders.push_back(sender);
  }
  return senders;
}

standby::Memory read_memory() {
  LWLockAcquire(shared::get()->lock, LW_SHARED);
  const standby::Memory memory = shared::get()->standbys;
  LWLockRelease(shared::get()->lock);
  return memory;
}

// False if another worker was faster.
bool replace_memory(const standby::Memory& before, const standby::Memory& after) {
  LWLockAcquire(shared::get()->lock, LW_EXCLUSIVE);
  const bool is_unchanged = shared::get()->standbys == before;
  if (is_unchanged) shared::get()->standbys = after;
  LWLockRelease(shared::get()->lock);
  return is_unchanged;
}

// The note that this server writes into the file on this timeline. A standby and a clone get a copy, which has another inode.
std::array<std::uint64_t, 2> note_for(int file) {
  struct stat status {};
  return {pg::insertion_timeline(), fstat(file, &status) == 0 ? status.st_ino : 0};
}

bool had_standby_before_start() {
  const int file = open(standby_file, O_RDONLY | O_CLOEXEC);
  if (file < 0) return false;
  std::array<std::uint64_t, 2> note{};
  const bool is_ours = read(file, note.data(), sizeof note) == sizeof note && note == note_for(file);
  close(file);
  return is_ours;
}

// A failure only shortens the wait after the next restart, and must not stop publishing.
void note_standby_for_next_start() {
  const int file = open(standby_file, O_WRONLY | O_CREAT | O_CLOEXEC, S_IRUSR | S_IWUSR | S_IRGRP);
  const auto note = file < 0 ? std::array<std::uint64_t, 2>{} : note_for(file);
  if (file < 0 || write(file, note.data(), sizeof note) != sizeof note || fsync(file) != 0)
    pg::call(
        [] { ereport(LOG, (errcode_for_file_access(), errmsg("could not write file \"%s\": %m", standby_file))); });
  if (file >= 0) close(file);
}

}  // namespace

StreamingStandbys look_for_standbys(std::uint64_t overdue) {
  using standby::State;
  for (;;) {
    const standby::Memory stored = read_memory();
    const std::vector<standby::Sender> senders = streaming_senders();
    if (senders.empty() && stored.state == State::none) return {};
    standby::Memory before = stored;
    if (stored.state == State::not_looked_for) before.state = had_standby_before_start() ? State::present : State::none;
    const auto [memory, flushed] =
        standby::judge(before, {standby::Memory::Clock::now(), senders, static_cast<std::uint64_t>(wal_segment_size),
                                pg::call([] { return pg::flushed_up_to(); }), overdue});
    if (memory != stored && !replace_memory(stored, memory)) continue;
    if (memory.state != stored.state && memory.state == State::present) note_standby_for_next_start();
    // The standby is not awaited again after a restart.
    if (memory.state != stored.state && memory.state == State::gone) unlink(standby_file);
    return {memory.state, flushed};
  }
}

}  // namespace outbox::deliver
