// Gets a client and the open ports that it was given, and hands on the brokers that Kafka announces. An answer to Metadata proves
// both TLS and the login; without one, librdkafka's errors say which of the two has failed.
#include <algorithm>

#include "base/kafka/failure.hpp"
#include "operate/check/steps.hpp"

namespace outbox::check {

namespace {

// A first token may take some seconds before the connection begins.
std::chrono::seconds login_timeout(const Options& options) {
  return options.has_sasl() ? 2 * step_timeout : step_timeout;
}

// After a connection was lost, another address may still work.
constexpr std::chrono::seconds after_complaint{3};

bool mentions(const std::string& text, std::string_view words) { return text.find(words) != std::string::npos; }

bool knows_brokers(const Client& client) { return client.complaints().lower_bound(0) != client.complaints().end(); }

// Any code but these two is a reason that waiting does not mend, also one that is added later.
bool is_refused(const kafka::Health& health) {
  return health.state != kafka::Health::State::ok && health.code != Code::brokers_down;
}

Complaint complaint_of_bootstrap(const Client& client) {
  const auto found = client.complaints().find(Client::bootstrap);
  return found == client.complaints().end() || found->second.is_of_one_ip ? Complaint{} : found->second;
}

kafka::MetadataHandle wait_for_login(Client& client, const Options& options) {
  auto deadline = kafka::Clock::now() + login_timeout(options);
  while (kafka::Clock::now() < deadline) {
    if (kafka::MetadataHandle metadata = client.metadata(nullptr)) return metadata;
    if (is_refused(client.health()) && !knows_brokers(client)) break;
    if (knows_brokers(client) || complaint_of_bootstrap(client).code)
      deadline = std::min(deadline, kafka::Clock::now() + after_complaint);
  }
  return nullptr;
}

std::vector<Broker> brokers_in(const rd_kafka_metadata_t& metadata) {
  std::vector<Broker> brokers;
  for (const auto& broker : std::span(metadata.brokers, static_cast<std::size_t>(metadata.broker_cnt))) {
    const std::string host = broker.host;
    const std::string port = std::to_string(broker.port);
    std::string text = mentions(host, ":") ? '[' + host + "]:" : host + ':';
    text += port;
    brokers.push_back({broker.id, {text, "", host, port}});
  }
  return brokers;
}

// Since 2.10 librdkafka closes its connection to a bootstrap address as soon as it has learnt of brokers. If it reaches none of
// them, their addresses stand only in its errors.
std::vector<Broker> brokers_in_complaints(const Client& client) {
  std::vector<Broker> brokers;
  for (const auto& [id, complaint] : client.complaints()) {
    std::vector<Address> addresses = parse_addresses(complaint.address);
    if (id < 0 || addresses.size() != 1) continue;
    Address& address = addresses.front();
    if (!address.protocol.empty()) address.text.erase(0, address.protocol.size() + 3);
    brokers.push_back({id, std::move(address)});
  }
  return brokers;
}

std::string subject_of(std::span<const Address> addresses) {
  return addresses.size() == 1 ? addresses.front().text : "bootstrap.servers";
}

std::string login_subject(const Options& options) { return options.has_sasl() ? options.mechanism : "without SASL"; }

Finding tls_works(std::span<const Address> addresses) {
  return {"tls", subject_of(addresses), true, "the handshake has succeeded"};
}

std::string with_warning(const std::string& advice, const Options& options) {
  return options.warning.empty() ? advice : advice + " Note that " + options.warning + ".";
}

std::optional<Finding> port_without_tls(std::span<Address> addresses, const Options& options, const Report& report) {
  identify_listeners(addresses, report);
  const auto plain = std::ranges::find(addresses, Listener::kafka_without_tls, &Address::listener);
  if (plain == addresses.end()) return std::nullopt;
  return Finding{"tls", plain->text, false,
                 "Kafka answers on this port without TLS, and security.protocol is " + options.protocol,
                 std::string("Use the port of the broker's TLS listener, or set security.protocol to ") +
                     (options.has_sasl() ? "SASL_PLAINTEXT." : "PLAINTEXT.")};
}

Finding tls_failure(std::span<const Address> addresses, const Complaint& complaint, const Options& options) {
  const char* advice =
      mentions(complaint.text, "certificate verify failed")
          ? "Put the CA of the broker's certificate into ssl.ca.pem, and use a host name that the certificate has."
          : "See whether the port is Kafka's, and whether the broker wants a client certificate "
            "(ssl.certificate.pem and ssl.key.pem of the user mapping). The broker's log says more.";
  return {"tls", subject_of(addresses), false, kafka::tls_reason(complaint.text), with_warning(advice, options)};
}

// Older versions of librdkafka report a refused client certificate as a lost connection, and newer ones a broken handshake.
bool is_about_tls(const Complaint& complaint) {
  return complaint.code == RD_KAFKA_RESP_ERR__SSL ||
         (complaint.code == RD_KAFKA_RESP_ERR__TRANSPORT && !mentions(complaint.text, "SASL"));
}

void explain_failure(const Client& client, std::span<Address> addresses, const Options& options, Report& report) {
  const kafka::Health health = client.health();
  const Complaint complaint = complaint_of_bootstrap(client);
  const auto fail = [&](const std::string& seen, const std::string& advice) {
    report.add({"login", login_subject(options), false, seen, with_warning(advice, options)});
  };
  if (is_refused(health) && health.code != Code::tls_failed && health.code != Code::login_refused)
    return fail(health.reason, "Check the options of the login in the foreign server and the user mapping.");
  // A broker whose certificate was seen does speak TLS.
  if (options.has_tls() && (!complaint.code || is_about_tls(complaint)) && !mentions(complaint.text, "certificate"))
    if (const auto finding = port_without_tls(addresses, options, report)) return report.add(*finding);
  if (options.has_tls() && is_about_tls(complaint)) return report.add(tls_failure(addresses, complaint, options));
  if (options.has_tls() && complaint.code) report.add(tls_works(addresses));
  // Newer versions of librdkafka do not report that a broker hangs up, as it does on a client that has not logged in.
  const std::string seen = complaint.code       ? complaint.text
                           : is_refused(health) ? health.reason
                                                : no_answer_within(login_timeout(options));
  const std::string first = complaint.code ? "" : "See whether the broker hangs. ";
  if (!options.has_sasl())
    return fail(seen, first + "If the listener wants a login, set security.protocol to " +
                          (options.has_tls() ? "SASL_SSL" : "SASL_PLAINTEXT") +
                          ", sasl.mechanism, and the credentials in the user mapping.");
  fail(seen, first +
                 "Check the credentials in the user mapping of the server's owner, or in the files that options like "
                 "sasl.password.file name, which take precedence; and whether the listener has SASL with this "
                 "sasl.mechanism.");
}

}  // namespace

std::vector<Broker> check_login(Client& client, std::span<Address> addresses, const Options& options, Report& report) {
  const kafka::MetadataHandle metadata = wait_for_login(client, options);
  if (!metadata && !knows_brokers(client)) {
    explain_failure(client, addresses, options, report);
    return {};
  }
  if (options.has_tls()) report.add(tls_works(addresses));
  report.add({"login", login_subject(options), true, "Kafka lets this client in"});
  std::vector<Broker> brokers = metadata ? brokers_in(*metadata) : brokers_in_complaints(client);
  if (!metadata)
    report.add(
        {"broker", "others", std::nullopt, "no announced broker has answered yet, so there may be more than these"});
  else if (brokers.empty())
    report.add({"broker", "any", false, "Kafka announces no broker",
                "See whether the brokers have started, and have this listener in advertised.listeners."});
  return brokers;
}

}  // namespace outbox::check
