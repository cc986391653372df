// A name server that does not answer. The C library's lookup is replaced here, for librdkafka too.
#include <dlfcn.h>
#include <netdb.h>

#include <atomic>
#include <cstring>
#include <future>

#include "kafka_fixture.hpp"

namespace {

constexpr const char* silent_name = "silent.invalid";
std::atomic<int> waiting = 0;
std::atomic<bool> answers = false;

}  // namespace

extern "C" __attribute__((visibility("default"))) int getaddrinfo(const char* name, const char* service,
                                                                  const addrinfo* hints, addrinfo** found) {
  static const auto real = reinterpret_cast<decltype(&getaddrinfo)>(dlsym(RTLD_NEXT, "getaddrinfo"));
  if (name == nullptr || std::strcmp(name, silent_name) != 0) return real(name, service, hints, found);
  ++waiting;
  answers.wait(false);
  --waiting;
  return EAI_AGAIN;
}

namespace outbox::publish::test {
namespace {

TEST(NameServer, ThatIsSilentDelaysNobodyWhoEndsAProducer) {
  Driver driver{{{"bootstrap.servers", std::string(silent_name) + ":9092"}}};
  driver.submit({"t", "k", "x"});
  EXPECT_TRUE(driver.poll_until([] { return waiting > 0; }));
  const auto ended = std::async(std::launch::async, [&driver] { driver.destroy(); });
  EXPECT_EQ(ended.wait_for(at_the_latest), std::future_status::ready);
  answers = true;
  answers.notify_all();
  while (waiting > 0) std::this_thread::yield();  // the lookup that was left behind
}

}  // namespace
}  // namespace outbox::publish::test
