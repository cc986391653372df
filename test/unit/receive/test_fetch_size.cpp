// How much a subscription fetches at once.
#include <gtest/gtest.h>

#include "receive/fetch/fetch_size.hpp"

namespace outbox::consume {
namespace {

constexpr std::size_t allowance = 8'000'000;

// Fetches a backlog of equal batches, and returns the most memory that a fetch has taken.
std::size_t fetch_backlog(FetchSize& size, std::size_t batch_bytes, std::size_t ratio) {
  std::size_t most = 0;
  for (int i = 0; i < 200; i++) {
    const std::size_t memory = std::max<std::size_t>(size.bytes() / batch_bytes, 1) * batch_bytes * ratio;
    most = std::max(most, memory);
    size.note(memory, true);
    size.fit(allowance);
  }
  return most;
}

TEST(FetchSize, OnlyASingleBatchExceedsTheAllowance) {
  for (const std::size_t batch_bytes : {90U, 501U, 16'000U, 1'000'000U})
    for (const std::size_t ratio : {1U, 30U, 1'000U, 7'000U}) {
      FetchSize size;
      EXPECT_LE(fetch_backlog(size, batch_bytes, ratio), std::max(allowance, batch_bytes * ratio))
          << batch_bytes << " bytes, " << ratio << " times";
    }
}

TEST(FetchSize, GrowsForSmallBatchesAndShrinksWhenTheyCompressBetter) {
  FetchSize size;
  fetch_backlog(size, 300, 3);
  EXPECT_GT(size.bytes(), FetchSize::largest / 2);
  size.note(size.bytes() * 100, true);
  EXPECT_TRUE(size.fit(allowance));
  EXPECT_LE(size.bytes() * 100, allowance);
}

TEST(FetchSize, GrowsOnceToPassAGap) {
  FetchSize size;
  EXPECT_TRUE(size.pass_gap());
  EXPECT_EQ(size.bytes(), 64'000U);
  EXPECT_FALSE(size.pass_gap());
}

TEST(FetchSize, DoesNotGrowOnFetchesThatWereSmallBecauseKafkaHadNoMore) {
  FetchSize size;
  for (int i = 0; i < 100; i++) size.note(700, false);
  EXPECT_FALSE(size.fit(allowance));
}

}  // namespace
}  // namespace outbox::consume
