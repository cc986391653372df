// Sorts more entries than fit into memory: sorted runs go to a temporary file, and are merged. The server's tuplesort does the same
// for datums, several times slower than std::sort does it for plain structs. C++ code, in a transaction, which closes the file.
#pragma once

#include <algorithm>
#include <cstddef>
#include <type_traits>
#include <vector>

#include "base/pg/error.hpp"
#include "base/process/errand.hpp"

namespace outbox::readback {

// `Entry` has an operator<. Memory: 16 MB, and 16 kB for each 16 MB that were added.
template <class Entry>
  requires std::is_trivially_copyable_v<Entry>
class Sorter {
 public:
  void add(const Entry& entry) {
    give_way();
    if (entries_.empty()) entries_.reserve(run_entries);
    entries_.push_back(entry);
    if (entries_.size() == run_entries) write_run();
  }

  // Calls `take` for all entries in ascending order, and forgets them.
  template <class F>
  void drain(F&& take) {
    if (file_ == nullptr) {
      std::sort(entries_.begin(), entries_.end());
      for (const Entry& entry : entries_) {
        give_way();
        take(entry);
      }
      entries_ = std::vector<Entry>();
      return;
    }
    if (!entries_.empty()) write_run();
    entries_ = std::vector<Entry>();
    const auto later = [](const Run* a, const Run* b) { return b->buffer[b->next] < a->buffer[a->next]; };
    std::vector<Run*> heap;
    for (Run& run : runs_) heap.push_back(&refill(run));
    std::ranges::make_heap(heap, later);
    while (!heap.empty()) {
      std::ranges::pop_heap(heap, later);
      Run& run = *heap.back();
      give_way();
      take(run.buffer[run.next++]);
      if (run.next == run.buffer.size() && refill(run).buffer.empty())
        heap.pop_back();
      else
        std::ranges::push_heap(heap, later);
    }
    runs_.clear();
    pg::call([this] { process::close_temporary_file(file_); });
    file_ = nullptr;
  }

 private:
  static constexpr std::size_t run_entries = std::size_t{16} * 1024 * 1024 / sizeof(Entry);
  static constexpr std::size_t buffer_entries = run_entries / 1024;

  struct Run {
    int file_number = 0;  // where the entries stand that are not in the buffer yet
    off_t offset = 0;
    std::size_t unread = 0;
    std::vector<Entry> buffer{};
    std::size_t next = 0;
  };

  // Every long loop of a comparison passes through a sorter.
  void give_way() {
    if (process::Errand::current && ++handled_ % 16 == 0) pg::call([] { process::Errand::current->give_way(); });
  }

  void write_run() {
    std::sort(entries_.begin(), entries_.end());
    Run& run = runs_.emplace_back();
    run.unread = entries_.size();
    pg::call([&] {
      CHECK_FOR_INTERRUPTS();
      if (file_ == nullptr) file_ = process::create_temporary_file();
      BufFileTell(file_, &run.file_number, &run.offset);
      BufFileWrite(file_, entries_.data(), entries_.size() * sizeof(Entry));
    });
    entries_.clear();
  }

  Run& refill(Run& run) {
    run.buffer.resize(std::min(run.unread, buffer_entries));
    run.unread -= run.buffer.size();
    run.next = 0;
    const std::size_t bytes = run.buffer.size() * sizeof(Entry);
    pg::call([&] {
      CHECK_FOR_INTERRUPTS();
      if (bytes > 0 && (BufFileSeek(file_, run.file_number, run.offset, SEEK_SET) != 0 ||
                        BufFileRead(file_, run.buffer.data(), bytes) != bytes))
        ereport(ERROR, (errcode_for_file_access(), errmsg("could not read from a temporary file of outbox")));
      BufFileTell(file_, &run.file_number, &run.offset);
    });
    return run;
  }

  std::vector<Entry> entries_;
  std::vector<Run> runs_;
  BufFile* file_ = nullptr;
  std::size_t handled_ = 0;
};

}  // namespace outbox::readback
