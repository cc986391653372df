// The process of outbox.check_kafka(). It gets the topic and the options, takes the steps, and answers with all rows at once: by then
// its clients and threads are gone, so that a shutdown may end it while it sends.
#include <algorithm>
#include <array>

#include "base/kafka/conf.hpp"
#include "base/kafka/library.hpp"
#include "base/process/helper.hpp"
#include "operate/check/steps.hpp"

extern "C" PGDLLEXPORT void outbox_check_main(Datum argument);

namespace outbox::check {

namespace {

Options options_of(const std::vector<kafka::Property>& properties) {
  const kafka::Conf conf({}, properties);
  const std::string family = conf.get("broker.address.family");
  Options options{conf.get("security.protocol"), conf.get("sasl.mechanisms"),
                  family == "v4"   ? AF_INET
                  : family == "v6" ? AF_INET6
                                   : AF_UNSPEC};
  for (const auto& [name, value] : properties) {
    if (name == "sasl.mechanism" || name == "sasl.mechanisms") options.mechanism = value;
    if (const auto warning = kafka::option_warning(name, value)) options.warning = *warning;
  }
  return options;
}

// Removes the option under both of its names, and returns the value that counts.
std::string take_bootstrap(std::vector<kafka::Property>& properties) {
  std::string list;
  std::erase_if(properties, [&list](const kafka::Property& property) {
    const bool is_it = property.first == "bootstrap.servers" || property.first == "metadata.broker.list";
    if (is_it) list = property.second;
    return is_it;
  });
  return list;
}

Finding bad_options(const std::string& why) {
  return {"options", "", false, why, "Correct the options of the foreign server or its user mapping."};
}

bool may_read(const Report& report) {
  return std::ranges::any_of(report.findings, [](const Finding& finding) {
    return finding.step == "right" && finding.subject == "Read" && finding.ok == true;
  });
}

void take_steps(publish::Settings settings, const Topic& topic, Report& report) {
  if (const auto fault = fault_of_options(settings)) return report.add(bad_options(*fault));
  const Options options = options_of(settings.properties);
  const std::string library = kafka::library_version() + (kafka::library_is_static() ? " (static)" : "");
  report.add({"options", "", true, "librdkafka " + library + ", security.protocol " + options.protocol});
  std::vector<Address> addresses = check_bootstrap(take_bootstrap(settings.properties), options, report);
  if (addresses.empty()) return;
  // librdkafka would spend its time on the dead addresses, too.
  std::string list;
  for (const Address& address : addresses) list += (list.empty() ? "" : ",") + address.text;
  settings.properties.emplace_back("bootstrap.servers", list);
  Client client(settings.properties, report);
  if (client.handle() == nullptr) {
    report.findings.front() = bad_options(client.health().reason);
    return;
  }
  const auto brokers = check_brokers(client, check_login(client, addresses, options, report), options, report);
  if (brokers.empty() || (!topic.name.empty() && !check_topic(client, topic.name, brokers, report))) return;
  check_write(settings, report);
  if (may_read(report)) check_records(client, settings.properties, topic, report);
}

void check_for(process::Session& session) {
  const std::vector<std::string> words = process::unpack_words(session.receive());
  publish::Settings settings;
  settings.max_message_bytes = std::stoll(words.at(1));
  settings.properties = process::properties_in(std::span(words).subspan(3));
  Report report{[&session] { session.throw_if_ended(); }};
  const auto partitioner = kafka::partitioner_named(words.at(2)).value_or(kafka::Partitioner::murmur2_random);
  take_steps(std::move(settings), {words.at(0), partitioner}, report);
  std::string answer;
  for (const auto& [step, subject, ok, seen, advice] : report.findings)
    answer += process::pack_words(std::array<std::string, 5>{step, subject, !ok ? "" : *ok ? "t" : "f", seen, advice});
  session.send(answer);
}

}  // namespace
}  // namespace outbox::check

void outbox_check_main(Datum argument) { outbox::process::run_helper(argument, outbox::check::check_for); }
