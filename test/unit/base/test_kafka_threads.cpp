// Threads: what a Task promises, and what its owners do when their thread has no memory.
#include <gtest/gtest.h>

#include <atomic>
#include <csignal>
#include <cstdint>
#include <cstdlib>
#include <future>
#include <new>

#include "base/kafka/consumer.hpp"
#include "base/kafka/login/token_provider.hpp"
#include "base/net/task.hpp"
#include "base/net/wake.hpp"
#include "kafka_fixture.hpp"

namespace {

constexpr std::size_t no_limit = SIZE_MAX;
std::atomic<std::size_t> largest_allocation = no_limit;  // on all threads but that of the test
thread_local bool is_test_thread = false;

}  // namespace

// AddressSanitizer keeps its own operators, since it checks with them that new and delete match.
#ifndef __SANITIZE_ADDRESS__
void* operator new(std::size_t size) {
  void* memory = size > largest_allocation && !is_test_thread ? nullptr : std::malloc(size);
  if (memory == nullptr) throw std::bad_alloc();
  return memory;
}
void operator delete(void* memory) noexcept { std::free(memory); }
void operator delete(void* memory, std::size_t) noexcept { std::free(memory); }
#endif

namespace outbox::publish::test {
namespace {

bool becomes_readable(const net::WakePipe& pipe) {
  pollfd readable{pipe.read_end(), POLLIN, 0};
  const bool is_readable = ::poll(&readable, 1, static_cast<int>(at_the_latest.count())) == 1;
  pipe.drain();
  return is_readable;
}

bool is_blocked(int signal) {
  sigset_t mask;
  pthread_sigmask(SIG_SETMASK, nullptr, &mask);
  return sigismember(&mask, signal) == 1;
}

TEST(Task, HandsOverItsResultAndWakesItsOwner) {
  const net::WakePipe pipe;
  std::promise<int> given;
  std::future<int> awaited = given.get_future();
  net::Task<int> task([&] { return awaited.get() + 1; }, pipe.write_end());
  EXPECT_TRUE(task.is_started());
  EXPECT_FALSE(task.has_ended());
  given.set_value(6);
  ASSERT_TRUE(becomes_readable(pipe));
  EXPECT_TRUE(task.has_ended());
  EXPECT_EQ(task.take(), 7);
  EXPECT_FALSE(task.is_started());
}

TEST(Task, KeepsAnExceptionForItsOwnerWhoNeedNotTakeIt) {
  const net::WakePipe pipe;
  const net::Task<> never_taken([] { throw std::bad_alloc(); });
  net::Task<> task([] { throw std::bad_alloc(); }, pipe.write_end());
  ASSERT_TRUE(becomes_readable(pipe));
  EXPECT_THROW(task.take(), std::bad_alloc);
}

TEST(Task, BlocksSignalsInItsThreadAndNotInItsOwner) {
  for (const int signal : {SIGTERM, SIGHUP, SIGUSR1, SIGALRM}) {
    EXPECT_TRUE(net::Task<bool>([signal] { return is_blocked(signal); }).take());
    EXPECT_FALSE(is_blocked(signal));
  }
}

// Each allocation fails on all threads but that of the test.
class ThreadWithoutMemory : public ::testing::Test {
 protected:
  void SetUp() override {
#ifdef __SANITIZE_ADDRESS__
    GTEST_SKIP() << "AddressSanitizer has its own operator new";
#endif
    is_test_thread = true;
    largest_allocation = 0;
  }
  void TearDown() override { largest_allocation = no_limit; }
};

TEST_F(ThreadWithoutMemory, TheTokenProviderSaysSoAndGoesOn) {
  constexpr std::size_t large = 10'000;
  const MockKafka kafka;
  // The tokens of this login need no network. Its extension is copied when a client is given a token.
  const std::vector<Property> properties{{"bootstrap.servers", kafka.bootstrap()},
                                         {"security.protocol", "SASL_PLAINTEXT"},
                                         {"sasl.mechanism", "AWS_MSK_IAM"},
                                         {"sasl.oauthbearer.extensions", "name=" + std::string(large, 'x')},
                                         {"aws.region", "r"},
                                         {"aws.access.key.id", "id"},
                                         {"aws.secret.access.key", "very-secret"}};
  const Consumer client({}, properties, {});
  const auto provider = TokenProvider::of(properties);
  const auto comes_to = [&](const std::string& failure) {
    const auto deadline = Clock::now() + at_the_latest;
    while (provider->status().failure != failure && Clock::now() < deadline) std::this_thread::sleep_for(5ms);
    return provider->status().failure == failure;
  };
  ASSERT_TRUE(comes_to(std::bad_alloc().what())) << "while the token is made";
  largest_allocation = large - 1;
  ASSERT_TRUE(comes_to("out of memory")) << "while it is given to the client";
  largest_allocation = no_limit;
  EXPECT_TRUE(comes_to(""));
  EXPECT_TRUE(provider->status().has_token);
}

// The worker logs the exception and ends, and the launcher starts another.
TEST_F(ThreadWithoutMemory, ThePublisherThrowsWhatHasEndedItsLookups) {
  const MockKafka kafka;
  Driver driver({{"bootstrap.servers", kafka.bootstrap()}});
  EXPECT_THROW(
      {
        driver.submit({"orders", "key", "payload"});
        driver.poll_until_all_done();
      },
      std::bad_alloc);
}

}  // namespace
}  // namespace outbox::publish::test
