// Receipts: what is packed comes out again, and bytes that are no receipts end the reading.
#include <gtest/gtest.h>

#include <cstdint>
#include <limits>
#include <random>
#include <string>
#include <vector>

#include "send/message/receipts.hpp"
#include "sizes.hpp"

namespace outbox::message {
namespace {

std::vector<Receipt> decode(const std::string& bytes) {
  std::vector<Receipt> all;
  Decoder decoder(bytes);
  while (auto receipt = decoder.next()) all.push_back(*receipt);
  return all;
}

void expect_same(const std::vector<Receipt>& expected, const std::vector<Receipt>& found) {
  ASSERT_EQ(expected.size(), found.size());
  for (std::size_t i = 0; i < expected.size(); i++) {
    EXPECT_EQ(expected[i].id, found[i].id);
    EXPECT_EQ(expected[i].topic, found[i].topic);
    EXPECT_EQ(expected[i].partition, found[i].partition);
    EXPECT_EQ(expected[i].offset, found[i].offset);
  }
}

TEST(Receipts, ComeOutAsTheyWentInWhateverTheirOrder) {
  constexpr std::int64_t largest = std::numeric_limits<std::int64_t>::max();
  const std::vector<Receipt> receipts = {
      {10, "orders", 0, 0},   {11, "orders", 1, 700}, {5, "orders", 0, 1},  {largest, "orders", 1, 701},
      {12, "payments", 0, 3}, {13, "orders", 0, -1},  {14, "orders", 0, 2}, {15, "", 4, largest - 1},
  };
  Encoder encoder;
  for (const Receipt& receipt : receipts) encoder.add(receipt);
  expect_same(receipts, decode(encoder.bytes()));
  EXPECT_EQ(encoder.count(), receipts.size());
  EXPECT_EQ(encoder.smallest_id(), 5);
  EXPECT_EQ(encoder.largest_id(), largest);
}

TEST(Receipts, TakeThreeBytesForMessagesInSequence) {
  Encoder encoder;
  constexpr int messages = 10'000;
  for (int i = 0; i < messages; i++) encoder.add({1000 + i, "orders", i % 3, i / 3});
  EXPECT_LE(encoder.bytes().size(), 3 * messages + 100);
}

TEST(Receipts, BeginAnewAfterClear) {
  Encoder encoder;
  encoder.add({7, "orders", 1, 9});
  encoder.clear();
  EXPECT_EQ(encoder.count(), 0U);
  const std::vector<Receipt> receipts = {{3, "orders", 1, 10}};
  encoder.add(receipts.front());
  expect_same(receipts, decode(encoder.bytes()));
  EXPECT_EQ(encoder.smallest_id(), 3);
}

TEST(Receipts, CutOffAnywhereGiveABeginningAndNoMore) {
  Encoder encoder;
  for (int i = 0; i < 20; i++) encoder.add({i, i % 2 == 0 ? "a" : "bb", i % 3, i * 1000});
  const std::vector<Receipt> whole = decode(encoder.bytes());
  for (std::size_t size = 0; size < encoder.bytes().size(); size++) {
    const std::string cut = encoder.bytes().substr(0, size);
    EXPECT_LT(decode(cut).size(), whole.size());
  }
}

TEST(Receipts, RandomBytesAreReadWithoutHarm) {
  std::mt19937 random(outbox::test::seed());  // the sanitizers judge
  for (int round = 0; round < 2000; round++) {
    std::string bytes(random() % 64, '\0');
    for (char& byte : bytes) byte = static_cast<char>(random());
    (void)decode(bytes);
  }
}

}  // namespace
}  // namespace outbox::message
