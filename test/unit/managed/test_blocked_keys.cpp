// Which rows stay at a source behind a dead letter, and how they are released.
#include <gtest/gtest.h>

#include <map>
#include <random>

#include "managed/relay/blocked_keys.hpp"

namespace outbox::relay {
namespace {

using Ids = std::vector<std::int64_t>;

Ids release_next(BlockedKeys& blocked, std::size_t most) {
  const std::vector<BlockedKeys::Row> rows = blocked.next_to_release(most);
  blocked.release(rows);
  Ids ids;
  for (const BlockedKeys::Row& row : rows)
    if (!blocked.leaves(row)) ids.push_back(row.id);
  return ids;
}

void leave(BlockedKeys& blocked, std::uint64_t key, std::int64_t first, std::int64_t last) {
  for (std::int64_t id = first; id <= last; id++) ASSERT_TRUE(blocked.leaves({id, key, id})) << id;
}

TEST(BlockedKeys, TheEndOfABlockReleasesOnlyTheRowsOfItsKeyAndNewOnesQueueBehindThem) {
  BlockedKeys blocked;
  blocked.add(1, {10});
  blocked.add(3, {11});
  EXPECT_FALSE(blocked.leaves({9, 1}));
  leave(blocked, 1, 20, 22);
  leave(blocked, 3, 100, 5000);
  EXPECT_FALSE(blocked.has_rows_to_release());
  blocked.keep_only({{3, {11}}});
  EXPECT_EQ(release_next(blocked, 2), (Ids{20, 21}));
  EXPECT_TRUE(blocked.leaves({6000, 1}));
  EXPECT_EQ(release_next(blocked, 2000), (Ids{22, 6000}));
  EXPECT_FALSE(blocked.has_rows_to_release() || blocked.needs_all_rows(true) || blocked.leaves({6001, 1}));
  ASSERT_EQ(blocked.counts().size(), 1U);
  EXPECT_EQ(blocked.counts()[0].rows, 4901);
  EXPECT_EQ(blocked.oldest(), 100);
}

TEST(BlockedKeys, AShortQueueDoesNotWaitForALongOne) {
  BlockedKeys blocked;
  for (const std::uint64_t key : {1, 3}) blocked.add(key, {1});
  leave(blocked, 1, 2, 1000);
  leave(blocked, 3, 2000, 2001);
  blocked.keep_only({});
  EXPECT_EQ(release_next(blocked, 4), (Ids{2, 3, 2000, 2001}));
}

TEST(BlockedKeys, ARowThatComesAgainIsCountedOnceAndOneThatIsGivenBackGoesFirst) {
  BlockedKeys blocked;
  blocked.add(1, {1});
  leave(blocked, 1, 5, 6);
  leave(blocked, 1, 2, 6);
  blocked.keep_only({});
  EXPECT_EQ(release_next(blocked, 10), (Ids{2, 3, 4, 5, 6}));
}

TEST(BlockedKeys, BeyondTheLimitOfIdsTheEndOfABlockNeedsAllRows) {
  BlockedKeys other_source(5);
  other_source.add(1, {1});
  leave(other_source, 1, 2, 4);
  BlockedKeys blocked(5);
  blocked.add(1, {1});
  leave(blocked, 1, 2, 10);
  EXPECT_EQ(blocked.counts()[0].rows, 9);
  EXPECT_FALSE(blocked.needs_all_rows(false));
  EXPECT_TRUE(blocked.needs_all_rows(true));
  blocked.keep_only({});
  EXPECT_TRUE(blocked.needs_all_rows(false) && blocked.leaves({11, 1}));
  blocked.clear();
  other_source.keep_only({});
  EXPECT_FALSE(blocked.needs_all_rows(true) || other_source.needs_all_rows(true));
}

TEST(BlockedKeys, EachRowPassesOnceAndInTheOrderOfItsKeyWhateverBlocksBeginAndEnd) {
  std::mt19937 random(1);  // NOLINT(cert-msc32-c,cert-msc51-cpp)
  BlockedKeys blocked;
  BlockedKeys::Letters letters;
  std::map<std::uint64_t, Ids> enqueued;
  std::map<std::uint64_t, Ids> passed;
  const auto take = [&](const BlockedKeys::Row& row, bool may_fail) {
    if (blocked.leaves(row)) return;
    EXPECT_FALSE(letters.contains(row.key));
    passed[row.key].push_back(row.id);
    if (may_fail && random() % 10 == 0) blocked.add(row.key, letters[row.key] = {row.id});
  };
  const auto release = [&](bool may_fail) {
    const std::vector<BlockedKeys::Row> rows = blocked.next_to_release(1 + random() % 8);
    blocked.release(rows);
    for (const BlockedKeys::Row& row : rows) take(row, may_fail);
  };
  for (std::int64_t id = 1; id <= 5000; id++) {
    const std::uint64_t key = 1 + random() % 5;
    enqueued[key].push_back(id);
    take({id, key}, true);
    if (random() % 8 == 0) letters.erase(1 + random() % 5);
    if (random() % 4 == 0) blocked.keep_only(letters);
    if (random() % 2 == 0) release(true);
  }
  letters.clear();
  blocked.keep_only(letters);
  while (blocked.has_rows_to_release()) release(false);
  EXPECT_EQ(passed, enqueued);
  EXPECT_TRUE(blocked.empty());
}

}  // namespace
}  // namespace outbox::relay
