#include "base/kafka/login/token_provider.hpp"

#include <unistd.h>

#include <algorithm>
#include <array>
#include <system_error>

namespace outbox::kafka {

namespace {

struct Providers {
  std::mutex mutex;
  std::vector<std::weak_ptr<TokenProvider>> all;
};

// The token goes into a SASL message whose parts are separated by control characters (RFC 7628).
void check_token(const Token& token) {
  if (std::ranges::any_of(token.value, [](char c) { return c <= ' ' || c > '~'; }))
    throw LoginFailure("what was read as a token has spaces or characters that no token has");
  if (token.expires_at <= WallClock::now())
    throw LoginFailure("the token has ended already, or its keys have; if it is new, check this machine's clock");
}

}  // namespace

std::shared_ptr<TokenProvider> TokenProvider::of(const std::vector<Property>& properties) {
  Login login(properties);
  if (login.kind() == Login::Kind::none) return nullptr;
  static auto* const providers = new Providers;  // never destroyed, since a thread may outlast static objects
  const std::scoped_lock lock(providers->mutex);
  std::erase_if(providers->all, [](const auto& provider) { return provider.expired(); });
  for (const auto& known : providers->all)
    if (auto provider = known.lock(); provider && provider->login_ == login) return provider;
  auto provider = std::make_shared<TokenProvider>(std::move(login), Scrubber(properties));
  providers->all.push_back(provider);
  return provider;
}

TokenProvider::TokenProvider(Login login, Scrubber scrub) : login_(std::move(login)), scrub_(std::move(scrub)) {
  try {
    task_ = net::Task<>([this] { run(); });
  } catch (const std::system_error& error) {
    failure_ = std::string("no thread could be started to fetch one: ") + error.what();
  }
}

TokenProvider::~TokenProvider() {
  const std::scoped_lock lock(mutex_);
  stopped_ = true;
  stop_.notify_one();
}

void TokenProvider::attach(rd_kafka_t* client, int wake_fd) {
  const std::scoped_lock lock(mutex_);
  give(client);
  clients_[client] = wake_fd;  // This comes last, since nobody detaches a client after an exception.
}

void TokenProvider::detach(rd_kafka_t* client) {
  const std::scoped_lock lock(mutex_);
  clients_.erase(client);
}

TokenProvider::Status TokenProvider::status() const {
  const std::scoped_lock lock(mutex_);
  return {token_.expires_at > WallClock::now(), failure_};
}

void TokenProvider::note_refusal() {
  const std::scoped_lock lock(mutex_);
  refused_ = true;
  stop_.notify_one();
}

// Providers count tokens, so the pause after a refused one grows.
void TokenProvider::run() {
  constexpr Clock::duration shortest = std::chrono::seconds(2);
  constexpr Clock::duration longest = std::chrono::minutes(2);
  for (Clock::duration after_refusal = shortest; !stopped_;) {
    const Clock::duration pause = try_to_renew();
    const Clock::time_point fetched_at = Clock::now();
    std::unique_lock lock(mutex_);
    stop_.wait_until(lock, fetched_at + pause, [this] { return stopped_ || refused_; });
    if (refused_)
      stop_.wait_until(lock, fetched_at + std::min(pause, after_refusal), [this] { return stopped_.load(); });
    after_refusal = refused_ ? std::min(2 * after_refusal, longest) : shortest;
  }
}

// renew() reports the failures of a login itself, so only an allocation throws. If the thread ended, no client would get a token again.
Clock::duration TokenProvider::try_to_renew() {
  try {
    return renew();
  } catch (const std::exception&) {
    const std::scoped_lock lock(mutex_);
    failure_ = "out of memory";  // This text is short enough to need no allocation.
    wake_clients();
    return std::chrono::seconds(2);
  }
}

// Returns the time until the next try. Whoever writes a token file may do so at any time.
Clock::duration TokenProvider::renew() {
  using std::chrono::seconds;
  Token token;
  std::string failure;
  try {
    token = login_.fetch(stopped_);
    check_token(token);
  } catch (const std::exception& error) {
    failure = scrub_(error.what());
  }
  const std::scoped_lock lock(mutex_);
  const std::string before = std::exchange(failure_, failure);
  refused_ = false;
  if (failure.empty()) {
    token_ = std::move(token);
    for (const auto& [client, wake_fd] : clients_) give(client);
  }
  if (failure_ != before) wake_clients();
  failures_ = failure.empty() ? 0 : std::min(failures_ + 1, 10);
  if (failures_ > 0) return seconds(failures_);
  const Clock::duration longest = login_.kind() == Login::Kind::token_file ? seconds(10) : std::chrono::hours(1);
  if (refused_) return longest;  // run() shortens it to the pause after a refusal.
  return std::clamp<Clock::duration>((token_.expires_at - WallClock::now()) / 2, seconds(1), longest);
}

// With the mutex locked.
void TokenProvider::wake_clients() const {
  for (const auto& [client, wake_fd] : clients_)
    if (wake_fd >= 0) [[maybe_unused]]
      const auto written = ::write(wake_fd, "t", 1);
}

// With the mutex locked. A token that librdkafka rejects counts as refused, and no further client gets it.
void TokenProvider::give(rd_kafka_t* client) {
  if (token_.expires_at <= WallClock::now()) return;
  const std::vector<std::string> extensions = login_.extensions();
  std::vector<const char*> words;
  words.reserve(extensions.size());
  for (const std::string& word : extensions) words.push_back(word.c_str());
  const auto end_ms =
      std::chrono::duration_cast<std::chrono::milliseconds>(token_.expires_at.time_since_epoch()).count();
  std::array<char, 512> error{};
  if (rd_kafka_oauthbearer_set_token(client, token_.value.c_str(), end_ms, "outbox", words.data(), words.size(),
                                     error.data(), error.size()) == RD_KAFKA_RESP_ERR_NO_ERROR)
    return;
  failure_ = scrub_(std::string("librdkafka does not take it: ") + error.data());
  if (failure_.find("extension") != std::string::npos)
    failure_ += "; see sasl.oauthbearer.extensions of the foreign server";
  token_.expires_at = {};
  refused_ = true;
  stop_.notify_one();
}

}  // namespace outbox::kafka
