// Gets the brokers that Kafka announces, and hands on those that answer. A client uses bootstrap.servers only for its first question;
// records go to the announced addresses, which are often right only inside the brokers' own network.
#include <algorithm>

#include "base/kafka/failure.hpp"
#include "operate/check/steps.hpp"

namespace outbox::check {

namespace {

// An empty text: the broker has answered. It may well refuse the request or not know it, since it has let the client in by then.
std::string fault_in(const Described& answer) {
  if (answer.text.find("Unexpected broker id") != std::string::npos) return "another broker answers there";
  if (answer.error == RD_KAFKA_RESP_ERR__TIMED_OUT)
    return "the port is open, but there is " + no_answer_within(step_timeout);
  if (answer.error >= 0 || answer.error == RD_KAFKA_RESP_ERR__UNSUPPORTED_FEATURE) return {};
  return rd_kafka_err2str(answer.error);
}

// An open port may be something else, or have a certificate for another name. So each broker is asked for its own configuration,
// the one request that librdkafka sends to a broker of our choice. Returns the fault of each one whose port is open.
std::map<std::int32_t, std::string> ask_brokers(Client& client, const std::vector<Broker>& brokers) {
  constexpr int turn_ms = 20;
  std::map<std::int32_t, kafka::QueueHandle> waiting;
  for (const auto& [id, address] : brokers)
    if (address.is_open) waiting[id] = client.describe(id, RD_KAFKA_RESOURCE_BROKER, std::to_string(id));
  std::map<std::int32_t, std::string> faults;
  while (!waiting.empty()) {
    client.poll();
    int wait_ms = turn_ms;
    std::erase_if(waiting, [&](const auto& entry) {
      const auto complaint = client.complaints().find(entry.first);
      if (const auto answer = take_described(entry.second.get(), std::exchange(wait_ms, 0)))
        faults[entry.first] = fault_in(*answer);
      else if (complaint != client.complaints().end() && !complaint->second.is_of_one_ip)
        faults[entry.first] = kafka::tls_reason(complaint->second.text);
      return faults.contains(entry.first);
    });
  }
  return faults;
}

void reach_brokers(std::vector<Broker>& brokers, const Options& options, const Report& report) {
  std::vector<Address> addresses;
  addresses.reserve(brokers.size());
  for (const Broker& broker : brokers) addresses.push_back(broker.address);
  reach(addresses, options.family, report);
  for (std::size_t i = 0; i < brokers.size(); i++) brokers[i].address = std::move(addresses[i]);
}

}  // namespace

std::set<std::int32_t> check_brokers(Client& client, std::vector<Broker> brokers, const Options& options,
                                     Report& report) {
  std::ranges::sort(brokers, {}, &Broker::id);
  if (brokers.size() > most_addresses) {
    report.add({"broker", std::to_string(brokers.size() - most_addresses) + " more", std::nullopt,
                "only the first " + std::to_string(most_addresses) + " brokers are checked"});
    brokers.resize(most_addresses);
  }
  reach_brokers(brokers, options, report);
  const std::map<std::int32_t, std::string> faults = ask_brokers(client, brokers);
  std::set<std::int32_t> answering;
  for (const auto& [id, address] : brokers) {
    const std::string subject = std::to_string(id) + " at " + address.text;
    const std::string& fault = !address.ips ? address.of_name : !address.is_open ? address.of_port : faults.at(id);
    if (fault.empty()) {
      answering.insert(id);
      report.add({"broker", subject, true, "answers at the address that it announces"});
      continue;
    }
    report.add(
        {"broker", subject, false, fault,
         "Kafka directs clients to " + address.text +
             " for this broker, whatever bootstrap.servers says. If the "
             "broker runs, set its advertised.listeners to an address at which the database server reaches it, or make "
             "this address work."});
  }
  return answering;
}

}  // namespace outbox::check
