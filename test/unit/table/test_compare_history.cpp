// Which record of a key is the newest in outbox.verify_mirror().
#include <gtest/gtest.h>

#include <algorithm>

#include "table/compare/mirror/history.hpp"

namespace outbox::compare {
namespace {

using Of = KeyState::Of;

struct Sent {
  Of of;
  std::uint32_t partition;
  std::int64_t offset;
  std::int64_t time = 0;
  std::uint32_t kafka_key = 0;
  std::uint64_t columns = 1;
  std::optional<std::uint64_t> version{};
};

// The offsets of the records that count. In these tests no two records have the same offset. A tie adds -1.
std::vector<std::int64_t> newest_of(std::initializer_list<Sent> all) {
  std::vector<MirrorState> states;
  for (const Sent& sent : all) {
    const auto digest = static_cast<std::uint64_t>(sent.of == Of::record ? sent.offset : 0);
    const KeyState base{{}, sent.partition, sent.of, Origin::unknown, sent.offset, sent.time, digest};
    states.push_back({base, sent.columns, sent.version.value_or(0), sent.kafka_key, sent.version.has_value()});
  }
  std::sort(states.begin(), states.end());
  const History::CompareVersions compare = [](const MirrorState& one, const MirrorState& other) {
    return static_cast<int>(one.version) - static_cast<int>(other.version);
  };
  History history(compare);
  for (const MirrorState& state : states) history.add(state);
  history.end();
  std::vector<std::int64_t> offsets(history.records.size());
  std::ranges::transform(history.records, offsets.begin(), &MirrorState::offset);
  if (history.is_tied) offsets.push_back(-1);
  return offsets;
}

using Offsets = std::vector<std::int64_t>;

TEST(History, TakesTheOffsetWithinAPartitionAndTheTimeBetweenThem) {
  EXPECT_EQ(newest_of({{Of::record, 0, 1, 9}, {Of::tombstone, 0, 2, 5}}), Offsets{2});
  EXPECT_EQ(newest_of({{Of::record, 0, 2, 5, 1}, {Of::record, 0, 1, 9, 2}}), Offsets{2});
  EXPECT_EQ(newest_of({{Of::record, 0, 1, 9}, {Of::tombstone, 1, 2, 5}}), Offsets{1});
}

TEST(History, ReportsATieOnlyIfTheLastStreamsDiffer) {
  EXPECT_EQ(newest_of({{Of::record, 0, 1, 5}, {Of::tombstone, 1, 2, 5}}), (Offsets{1, -1}));
  EXPECT_EQ(newest_of({{Of::tombstone, 0, 1, 5}, {Of::tombstone, 1, 2, 5}}), Offsets{1});
  EXPECT_EQ(newest_of({{Of::record, 0, 1, 5}, {Of::record, 1, 2, 5}, {Of::record, 2, 3, 6}}), Offsets{3});
}

TEST(History, LetsAFormerKeyEndOnlyItsOwnStream) {
  EXPECT_EQ(newest_of({{Of::record, 0, 1, 1, 7}, {Of::record, 0, 2, 2, 8}, {Of::former_key, 0, 3, 3, 7}}), Offsets{2});
  EXPECT_EQ(newest_of({{Of::record, 0, 1}, {Of::former_key, 0, 2}}), Offsets{});
}

TEST(History, KeepsEarlierRecordsForTheirOtherColumnsUntilADelete) {
  EXPECT_EQ(newest_of({{Of::record, 0, 1, 0, 0, 3}, {Of::record, 0, 2}, {Of::record, 0, 3}}), (Offsets{1, 3}));
  EXPECT_EQ(newest_of({{Of::record, 0, 1, 0, 0, 3}, {Of::tombstone, 0, 2}, {Of::record, 0, 3}}), Offsets{3});
}

TEST(History, PrefersTheHigherVersionUntilADelete) {
  const Sent high{Of::record, 0, 1, 1, 0, 1, 9};
  EXPECT_EQ(newest_of({high, {Of::record, 0, 2, 2, 0, 1, 8}, {Of::record, 1, 3, 3, 0, 1, 8}}), Offsets{1});
  EXPECT_EQ(newest_of({high, {Of::tombstone, 0, 2}, {Of::record, 0, 3, 3, 0, 1, 8}}), Offsets{3});
}

}  // namespace
}  // namespace outbox::compare
