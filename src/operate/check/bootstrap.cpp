// Gets the value of bootstrap.servers, tries each address, and hands on those at which a client has a chance.
#include <algorithm>
#include <charconv>

#include "operate/check/steps.hpp"

namespace outbox::check {

namespace {

// The row of an address that is wrong as it is written.
std::optional<Finding> misspelling_of(const Address& address, const Options& options) {
  if (!address.protocol.empty() && address.protocol != options.protocol)
    return Finding{"name", address.text, false,
                   "the address begins with " + address.protocol + "://, and security.protocol is " + options.protocol,
                   "Write host:port in bootstrap.servers, and the protocol in security.protocol."};
  std::uint16_t port = 0;
  const char* end = address.port.data() + address.port.size();
  if (std::from_chars(address.port.data(), end, port).ptr == end && port > 0) return std::nullopt;
  return Finding{"port", address.text, false, "the port is not a number from 1 to 65535",
                 "Write host:port in bootstrap.servers, with commas between the addresses."};
}

Finding without_tls(const Address& address, const Options& options) {
  const char* with_tls = options.has_sasl() ? "SASL_SSL" : "SSL, or to SASL_SSL if there is a login";
  switch (address.listener) {
    case Listener::kafka_without_tls:
      return {"tls", address.text, true, "not used, and Kafka answers without it"};
    case Listener::tls:
      return {"tls", address.text, false, "the port expects TLS, and security.protocol is " + options.protocol,
              std::string("Set security.protocol to ") + with_tls + "."};
    case Listener::other:
      return {
          "tls", address.text, false, "what listens on the port answers neither as Kafka nor with TLS",
          "Check the port in bootstrap.servers. Behind a proxy or a container's port, see whether the broker runs."};
    default:
      return {"tls", address.text, false,
              "the port accepts connections, but there is " + no_answer_within(step_timeout),
              "See whether the broker hangs, and whether the port in bootstrap.servers is Kafka's."};
  }
}

void add_name_and_port(const Address& address, Report& report) {
  if (!address.ips) {
    report.add(
        {"name", address.host, false, address.of_name,
         "Correct the name in bootstrap.servers. The machine of the database server must be able to resolve it."});
    return;
  }
  report.add({"name", address.host, true, address.of_name});
  report.add({"port", address.text, address.is_open, address.of_port,
              address.is_open ? ""
                              : "See whether the broker runs and listens on this port, and whether a firewall lets the "
                                "database server through."});
}

}  // namespace

std::vector<Address> check_bootstrap(const std::string& list, const Options& options, Report& report) {
  std::vector<Address> given = parse_addresses(list);
  if (given.empty())
    report.add(
        {"name", list, false, "bootstrap.servers has no address", "Set it to host:port of one or more brokers."});
  if (given.size() > most_addresses) {
    report.add({"name", std::to_string(given.size() - most_addresses) + " more", std::nullopt,
                "only the first " + std::to_string(most_addresses) + " addresses are checked"});
    given.resize(most_addresses);
  }
  std::vector<Address> addresses;
  for (Address& address : given) {
    if (const auto finding = misspelling_of(address, options))
      report.add(*finding);
    else
      addresses.push_back(std::move(address));
  }
  reach(addresses, options.family, report);
  for (const Address& address : addresses) add_name_and_port(address, report);
  std::erase_if(addresses, [](const Address& address) { return !address.is_open; });
  // A broker logs plain text on a port of TLS as a failed login, so there it is sent only after TLS has failed.
  if (options.has_tls()) return addresses;
  identify_listeners(addresses, report);
  for (const Address& address : addresses) report.add(without_tls(address, options));
  std::erase_if(addresses, [](const Address& address) { return address.listener != Listener::kafka_without_tls; });
  return addresses;
}

}  // namespace outbox::check
