// The states that a comparison sorts have only the hash of their key. The key itself, and whatever else has no fixed size, waits in this
// temporary file until a difference needs it. C++ code, in a transaction, which closes the file after an error.
#pragma once

#include <optional>
#include <string>
#include <utility>

#include "base/pg/error.hpp"
#include "base/process/errand.hpp"
#include "operate/readback/sorter.hpp"
#include "table/compare/key_state.hpp"

namespace outbox::compare {

// With 64 bits, two of some billion keys would be taken for one.
inline KeyHash hash_of(std::string_view key) {
  return {std::hash<std::string_view>()(key),
          hash_bytes_extended(reinterpret_cast<const unsigned char*>(key.data()), static_cast<int>(key.size()), 0)};
}

class KeyFile {
 public:
  void close() {
    pg::call([this] { process::close_temporary_file(file_); });
  }

  // Server code. Returns the place of the entry.
  std::int64_t append(std::string_view bytes) {
    auto size = static_cast<int32>(bytes.size());
    BufFileWrite(file_, &size, sizeof size);
    BufFileWrite(file_, const_cast<char*>(bytes.data()), bytes.size());
    return std::exchange(size_, size_ + static_cast<std::int64_t>(sizeof size + bytes.size()));
  }

  // Once all entries are appended. `skipped`: how many entries after the one at that place.
  [[nodiscard]] std::string read(std::int64_t place, int skipped = 0) const {
    std::string bytes;
    require(pg::call([=, this] { return BufFileSeek(file_, 0, place, SEEK_SET) == 0; }));
    for (int entry = 0; entry <= skipped; entry++) {
      int32 size = 0;
      require(pg::call([&] { return BufFileRead(file_, &size, sizeof size) == sizeof size; }));
      bytes.resize(size);
      require(pg::call([&] { return BufFileRead(file_, bytes.data(), bytes.size()) == bytes.size(); }));
    }
    return bytes;
  }

 private:
  static void require(bool has_succeeded) {
    if (!has_succeeded)
      pg::call([] {
        ereport(ERROR, (errcode_for_file_access(), errmsg("could not read from a temporary file of outbox")));
      });
  }

  BufFile* file_ = pg::call([] { return process::create_temporary_file(); });
  std::int64_t size_ = 0;
};

// Adds the states of each key to a copy of `fresh`, which `judge` then gets.
template <class State, class OfKey, class F>
void for_each_key(readback::Sorter<State>& sorter, const OfKey& fresh, F judge) {
  OfKey of_key = fresh;
  std::optional<KeyHash> key;
  sorter.drain([&](const State& next) {
    if (key && key != next.key) {
      judge(of_key);
      of_key = fresh;
    }
    key = next.key;
    of_key.add(next);
  });
  if (key) judge(of_key);
}

}  // namespace outbox::compare
