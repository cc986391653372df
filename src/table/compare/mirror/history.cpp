#include "table/compare/mirror/history.hpp"

namespace outbox::compare {

// A delete is always applied, so it has no version.
int History::compare_versions(const MirrorState& one, const MirrorState& other) const {
  return one.has_version && other.has_version ? (*compare_versions_)(one, other) : 0;
}

std::strong_ordering History::order_of_streams(const MirrorState& one, const MirrorState& other) const {
  if (const int by_version = compare_versions(one, other)) return by_version <=> 0;
  return one.place == other.place ? one.offset <=> other.offset : one.timestamp_ms <=> other.timestamp_ms;
}

void History::add(const MirrorState& state) {
  using Of = KeyState::Of;
  if (state.of == Of::row) {
    row = state;
    return;
  }
  is_ahead |= state.is_ahead;
  if (!stream_.empty() && (stream_.back().place != state.place || stream_.back().kafka_key != state.kafka_key)) end();
  if (!stream_.empty() && compare_versions(state, stream_.back()) < 0) return;
  std::erase_if(stream_, [&state](const MirrorState& earlier) {
    return state.of != Of::record || earlier.of != Of::record || (earlier.columns & ~state.columns) == 0;
  });
  if (state.of != Of::former_key) stream_.push_back(state);
}

void History::end() {
  if (stream_.empty()) return;
  const MirrorState& last = stream_.back();
  const auto order = records.empty() ? std::strong_ordering::greater : order_of_streams(last, records.back());
  if (std::is_eq(order)) is_tied |= last.of != records.back().of || last.digest != records.back().digest;
  if (std::is_gt(order)) {
    records.swap(stream_);
    is_tied = false;
  }
  stream_.clear();
}

void History::forget_before(const MirrorState& truncate) {
  std::erase_if(records, [&](const MirrorState& record) { return std::is_lt(order_of_streams(record, truncate)); });
  is_tied = !records.empty() && (is_tied || (records.back().of == KeyState::Of::record &&
                                             std::is_eq(order_of_streams(records.back(), truncate))));
}

}  // namespace outbox::compare
