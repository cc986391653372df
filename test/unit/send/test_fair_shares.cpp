// How the check after a crash divides its limit among topics and partitions.
#include <gtest/gtest.h>

#include "send/deliver/gates/fair_shares.hpp"

namespace outbox::deliver {
namespace {

using Amounts = std::vector<std::int64_t>;

TEST(FairShares, ClaimsThatFitAreAllMet) {
  EXPECT_EQ(fair_shares({90, 0, 7, 3}, 100), (Amounts{90, 0, 7, 3}));
  EXPECT_EQ(fair_shares({}, 100), Amounts{});
}

TEST(FairShares, ASmallClaimBesideALargeOneIsMetInFull) {
  EXPECT_EQ(fair_shares({5'000'000'000, 100}, 500'000), (Amounts{499'900, 100}));
}

TEST(FairShares, LargeClaimsGetEqualPartsOfWhatTheSmallOnesLeave) {
  EXPECT_EQ(fair_shares({1000, 10, 50, 30}, 100), (Amounts{30, 10, 30, 30}));
}

TEST(FairShares, AllOfTheRoomIsUsedAndNoMore) {
  EXPECT_EQ(fair_shares({50, 60, 70}, 100), (Amounts{33, 33, 34}));
  EXPECT_EQ(fair_shares({5, 6, 7}, 1), (Amounts{0, 0, 1}));
  EXPECT_EQ(fair_shares({5, 6}, 0), (Amounts{0, 0}));
}

}  // namespace
}  // namespace outbox::deliver
