#include "send/deliver/connection.hpp"

#include <sys/epoll.h>
#include <unistd.h>

#include <algorithm>

namespace outbox::deliver {

using namespace std::chrono_literals;

namespace {

bool same(const publish::Settings& a, const publish::Settings& b) {
  return a.properties == b.properties && a.max_message_bytes == b.max_message_bytes &&
         a.stall_timeout == b.stall_timeout && a.check_limits == b.check_limits;
}

}  // namespace

bool Connection::configure(config::KafkaServer found) {
  without_publisher = {kafka::Health::State::unconfigured, found.code, found.reason};
  if (found.settings && configured && publisher && same(*found.settings, *configured) && found.files == files)
    return false;
  if (!found.settings && !publisher) return false;
  close(1s);
  configured = std::move(found.settings);
  files = std::move(found.files);
  if (configured) publisher = std::make_unique<publish::Publisher>(*configured);
  return true;
}

void Connection::renew() {
  std::optional<publish::Settings> settings = configured;
  close(0s);
  configured = std::move(settings);
  if (configured) publisher = std::make_unique<publish::Publisher>(*configured);
}

void Connection::finish() {
  // A new topic is looked up for half a second, and what is behind it counts for nothing until then.
  constexpr auto to_send = 650ms;
  constexpr auto to_answer = 250ms;
  if (publisher) publisher->send_rest(to_send);
  close(to_answer);
}

void Connection::close(std::chrono::milliseconds limit) {
  if (!publisher) return;
  publisher->close(limit, outcomes);
  publisher.reset();
  tails.reset();
  waits_for_tails = false;
  configured.reset();
}

kafka::Health Connection::health() const {
  kafka::Health health = publisher ? publisher->health() : without_publisher;
  if (waits_for_tails && health.state == kafka::Health::State::ok) health = tails->health();
  health.reason = with_name(health.reason);
  return health;
}

// The thread that reads tails wakes nobody.
std::optional<kafka::Clock::time_point> Connection::next_poll() const {
  const auto next = publisher ? publisher->next_poll() : std::nullopt;
  if (!waits_for_tails) return next;
  const auto soon = kafka::Clock::now() + (tails->health().state == kafka::Health::State::ok ? 5ms : 100ms);
  return std::min(next.value_or(soon), soon);
}

std::string Connection::with_name(const std::string& reason) const {
  return route.server.empty() || reason.empty() ? reason : "server \"" + route.server + "\": " + reason;
}

WakeFd::~WakeFd() { forget(); }

void WakeFd::forget() {
  if (set_ >= 0) ::close(set_);
  fd_ = set_ = -1;
  generation_++;
}

void WakeFd::watch(const std::vector<std::unique_ptr<Connection>>& connections) {
  forget();
  std::vector<int> all;
  for (const auto& connection : connections)
    if (connection->publisher && connection->publisher->wake_fd() >= 0) all.push_back(connection->publisher->wake_fd());
  if (all.empty()) return;
  fd_ = all.front();
  if (all.size() == 1 || (set_ = epoll_create1(EPOLL_CLOEXEC)) < 0) return;
  for (const int fd : all) {
    epoll_event event{};
    event.events = EPOLLIN;
    (void)epoll_ctl(set_, EPOLL_CTL_ADD, fd, &event);
  }
  fd_ = set_;
}

}  // namespace outbox::deliver
