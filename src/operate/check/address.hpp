// Tries addresses without librdkafka, which picks one of them at random and tells little about why it fails: the name, the port,
// and what listens there. All addresses of a list are tried at once, so a hundred dead ones take as long as one.
#pragma once

#include <netdb.h>

#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "operate/check/report.hpp"

namespace outbox::check {

// Each address takes two threads and a few file descriptors.
constexpr std::size_t most_addresses = 100;

enum class Listener : std::uint8_t { no_answer, kafka_without_tls, tls, other };

struct Address {
  std::string text;        // as it was given
  std::string protocol{};  // what stands before "://", in lower case
  std::string host{};
  std::string port{};

  std::shared_ptr<addrinfo> ips{};  // null: the name is not resolved
  bool is_open = false;
  std::string of_name{};  // the IP addresses, or why there are none
  std::string of_port{};  // the IP address that has accepted a connection, or why none has
  Listener listener = Listener::no_answer;
};

// The value of bootstrap.servers, read as librdkafka reads it.
std::vector<Address> parse_addresses(std::string_view list);

// Looks up the names, then connects. `family` is AF_UNSPEC, AF_INET or AF_INET6.
void reach(std::span<Address> addresses, int family, const Report& report);

// Sets `listener` of those that are open. Nothing of the options is sent.
void identify_listeners(std::span<Address> addresses, const Report& report);

}  // namespace outbox::check
