#include "operate/check/address.hpp"

#include <poll.h>
#include <sys/socket.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <cerrno>
#include <system_error>

#include "base/kafka/client.hpp"
#include "base/net/handles.hpp"
#include "base/net/resolver.hpp"
#include "base/net/task.hpp"

namespace outbox::check {

namespace {

using namespace std::string_view_literals;
using GivenUp = std::atomic<bool>;

// The kernel accepts a connection, however busy the broker is.
constexpr std::chrono::seconds connect_timeout{5};
constexpr int socket_turn_ms = 20;
constexpr std::size_t most_ips = 6;

// Kafka answers ApiVersions before any login. This is version 0, with the correlation id "outb" and the client id "outbox".
constexpr auto api_versions_request = "\0\0\0\x10\0\x12\0\0outb\0\x06outbox"sv;
// The shortest ClientHello of TLS 1.2, with one cipher suite. A server of TLS answers with a handshake or with an alert.
constexpr auto client_hello =
    "\x16\x03\x01\0\x2d\x01\0\0\x29\x03\x03"
    "outbox.check_kafka() asks: TLS? "
    "\0\0\x02\xc0\x2f\x01\0"sv;
static_assert(api_versions_request.size() == 4 + 0x10 && client_hello.size() == 5 + 0x2d);

Address parse_address(std::string_view text) {
  Address address{std::string(text)};
  if (const auto end = text.find("://"); end != std::string_view::npos) {
    for (const char c : text.substr(0, end))
      address.protocol += c >= 'A' && c <= 'Z' ? static_cast<char>(c - 'A' + 'a') : c;
    text.remove_prefix(end + 3);
    text = text.substr(0, text.find('/'));
  }
  const auto colon = text.rfind(':');
  const bool has_port = colon != std::string_view::npos && (text.find(':') == colon || text[colon - 1] == ']');
  address.port = has_port ? text.substr(colon + 1) : "9092";
  if (has_port) text = text.substr(0, colon);
  if (text.starts_with('[') && text.ends_with(']')) text = text.substr(1, text.size() - 2);
  address.host = text.empty() ? "localhost" : text;
  return address;
}

// Runs `work(address, given_up)` for each address on a thread of its own, which knows nothing but that address.
template <class Work>
void for_all(std::span<Address> addresses, std::chrono::seconds timeout, const Report& report, Work work) {
  GivenUp given_up = false;
  std::vector<net::Task<>> running;
  try {
    for (Address& address : addresses) running.emplace_back([&] { work(address, given_up); });
    const auto deadline = kafka::Clock::now() + timeout;
    for (net::Task<>& one : running) {
      while (!one.has_ended(std::chrono::milliseconds(socket_turn_ms))) {
        report.throw_if_ended();
        given_up = kafka::Clock::now() >= deadline;
      }
      one.take();
    }
  } catch (...) {
    given_up = true;  // The destructor of a task waits for its thread.
    throw;
  }
}

std::vector<const addrinfo*> ips_of(const Address& address) {
  std::vector<const addrinfo*> ips;
  for (const addrinfo* ip = address.ips.get(); ip != nullptr && ips.size() < most_ips; ip = ip->ai_next)
    ips.push_back(ip);
  return ips;
}

std::string text_of(const addrinfo* ip) {
  std::array<char, NI_MAXHOST> text{};
  getnameinfo(ip->ai_addr, ip->ai_addrlen, text.data(), text.size(), nullptr, 0, NI_NUMERICHOST);
  return text.data();
}

void resolve(Address& address, int family, const GivenUp& given_up) {
  addrinfo hints{};
  hints.ai_family = family;
  hints.ai_socktype = SOCK_STREAM;
  hints.ai_flags = AI_ADDRCONFIG | AI_NUMERICSERV;  // librdkafka, too, leaves out a family that this machine lacks.
  addrinfo* found = nullptr;
  if (const int error = net::look_up(address.host.c_str(), address.port.c_str(), hints, &found, given_up)) {
    address.of_name =
        "the name cannot be resolved: " + (given_up ? no_answer_within(step_timeout) : gai_strerror(error));
    return;
  }
  address.ips.reset(found, freeaddrinfo);
  for (const addrinfo* ip : ips_of(address)) address.of_name += (ip == found ? "resolves to " : ", ") + text_of(ip);
}

// One IP address that accepts is enough, as librdkafka tries them in turn. Without one the result is -1.
net::FileDescriptor connect_to(const Address& address, std::string& seen, const GivenUp& given_up) {
  const std::vector<const addrinfo*> ips = ips_of(address);
  const auto fail = [&seen](int error) { seen = "no connection: " + std::generic_category().message(error); };
  std::vector<net::FileDescriptor> sockets;
  std::vector<pollfd> waiting;
  for (const addrinfo* ip : ips) {
    const int fd = sockets.emplace_back(::socket(ip->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0)).get();
    const bool has_begun = fd >= 0 && (::connect(fd, ip->ai_addr, ip->ai_addrlen) == 0 || errno == EINPROGRESS);
    if (!has_begun) fail(errno);
    waiting.push_back({has_begun ? fd : -1, POLLOUT, 0});
  }
  while (std::ranges::any_of(waiting, [](const pollfd& one) { return one.fd >= 0; })) {
    if (::poll(waiting.data(), waiting.size(), socket_turn_ms) <= 0 && given_up) {
      seen = "no connection: " + no_answer_within(connect_timeout);
      break;
    }
    for (std::size_t i = 0; i < waiting.size(); i++) {
      if (waiting[i].revents == 0) continue;
      int error = 0;
      socklen_t size = sizeof error;
      ::getsockopt(std::exchange(waiting[i].fd, -1), SOL_SOCKET, SO_ERROR, &error, &size);
      if (error == 0) {
        seen = text_of(ips[i]) + " accepts connections";
        return std::move(sockets[i]);
      }
      fail(error);
    }
  }
  return net::FileDescriptor();
}

// Eight bytes are the size and the correlation id of an answer of Kafka. A record of TLS begins with its type and the version 3.
Listener ask_listener(const Address& address, std::string_view question, const GivenUp& given_up) {
  std::string ignored;
  const net::FileDescriptor connection = connect_to(address, ignored, given_up);
  if (::send(connection.get(), question.data(), question.size(), MSG_NOSIGNAL) < 0) return Listener::no_answer;
  std::array<char, 8> bytes{};
  for (std::size_t size = 0; size < bytes.size();) {
    pollfd readable{connection.get(), POLLIN, 0};
    if (::poll(&readable, 1, socket_turn_ms) <= 0) {
      if (given_up) return Listener::no_answer;
      continue;
    }
    const ssize_t more = ::recv(connection.get(), bytes.data() + size, bytes.size() - size, 0);
    if (more <= 0) break;
    size += static_cast<std::size_t>(more);
    if ((bytes[0] == '\x15' || bytes[0] == '\x16') && bytes[1] == '\x03') return Listener::tls;
  }
  return std::string_view(bytes.data() + 4, 4) == "outb" ? Listener::kafka_without_tls : Listener::other;
}

}  // namespace

std::vector<Address> parse_addresses(std::string_view list) {
  std::vector<Address> addresses;
  while (!list.empty()) {
    const std::string_view text = list.substr(0, list.find_first_of(", "));
    if (!text.empty()) addresses.push_back(parse_address(text));
    list.remove_prefix(std::min(text.size() + 1, list.size()));
  }
  return addresses;
}

void reach(std::span<Address> addresses, int family, const Report& report) {
  for_all(addresses, step_timeout, report,
          [family](Address& address, const GivenUp& given_up) { resolve(address, family, given_up); });
  for_all(addresses, connect_timeout, report, [](Address& address, const GivenUp& given_up) {
    address.is_open = connect_to(address, address.of_port, given_up).get() >= 0;
  });
}

void identify_listeners(std::span<Address> addresses, const Report& report) {
  for_all(addresses, step_timeout, report, [](Address& address, const GivenUp& given_up) {
    if (!address.is_open) return;
    address.listener = ask_listener(address, api_versions_request, given_up);
    // Many proxies of TLS hang up without an alert when they get something else than TLS.
    if (address.listener == Listener::other && ask_listener(address, client_hello, given_up) == Listener::tls)
      address.listener = Listener::tls;
  });
}

}  // namespace outbox::check
