// The steps of outbox.check_kafka(), in the order in which a client takes them. Each adds its rows to the report, and returns
// what the next one needs; where that is empty, the check ends.
#pragma once

#include <cstdint>
#include <set>
#include <string>
#include <vector>

#include "base/kafka/partitioner.hpp"
#include "operate/check/address.hpp"
#include "operate/check/client.hpp"
#include "send/publish/publisher.hpp"

namespace outbox::check {

// The options that the steps look at, as librdkafka has understood them.
struct Options {
  std::string protocol;  // security.protocol, in lower case
  std::string mechanism;
  int family = AF_UNSPEC;
  std::string warning{};  // what this version of librdkafka is known to fail at

  [[nodiscard]] bool has_tls() const { return protocol.ends_with("ssl"); }
  [[nodiscard]] bool has_sasl() const { return protocol.starts_with("sasl"); }
};

struct Topic {
  std::string name;                // empty: none is checked
  kafka::Partitioner partitioner;  // of its rule
};

struct Broker {
  std::int32_t id;
  Address address;
};

// producer.cpp: why librdkafka makes no client with these options, without secrets.
std::optional<std::string> fault_of_options(const publish::Settings& settings);
// bootstrap.cpp: names and ports, and without TLS whether Kafka answers. Returns the addresses that have passed.
std::vector<Address> check_bootstrap(const std::string& list, const Options& options, Report& report);
// login.cpp: TLS and the login, at the addresses that have passed. Returns the brokers that Kafka announces.
std::vector<Broker> check_login(Client& client, std::span<Address> addresses, const Options& options, Report& report);
// brokers.cpp: returns the ids of those that answer at their announced address.
std::set<std::int32_t> check_brokers(Client& client, std::vector<Broker> brokers, const Options& options,
                                     Report& report);
// rights.cpp: the topic and the rights on it. False: Kafka has stopped answering.
bool check_topic(Client& client, const std::string& topic, const std::set<std::int32_t>& brokers, Report& report);
// producer.cpp: what can be learnt about Write without writing.
void check_write(const publish::Settings& settings, Report& report);
// records.cpp: what the newest records say about their producer. It needs the right Read.
void check_records(Client& client, const std::vector<kafka::Property>& properties, const Topic& topic, Report& report);

}  // namespace outbox::check
