#include "base/kafka/library.hpp"

#include <dlfcn.h>

namespace outbox::kafka {

namespace {

std::optional<std::string> mechanism_warning(std::string_view mechanism) {
  const auto not_with_kafka_4 = [mechanism](std::string_view since) {
    return "librdkafka " + library_version() + " cannot authenticate with " + std::string(mechanism) +
           " to Kafka 4 brokers; " + std::string(since) +
           " or newer can, and sasl.mechanism=PLAIN over TLS works with any version";
  };
  // It repeats the client's nonce.
  if (mechanism.starts_with("SCRAM-") && library_is_older_than(2, 6, 1)) return not_with_kafka_4("2.6.1");
  // It takes a request that Kafka 4 has dropped for the sign that a broker knows GSSAPI.
  if (mechanism == "GSSAPI" && library_is_older_than(2, 11)) return not_with_kafka_4("2.11.0");
  return std::nullopt;
}

bool has_intermediates(std::string_view pem) {
  constexpr std::string_view begin = "-----BEGIN CERTIFICATE-----";
  return pem.find(begin) != pem.rfind(begin);
}

}  // namespace

std::string library_version() { return rd_kafka_version_str(); }

bool library_is_static() {
  Dl_info ours{};
  Dl_info its{};
  return dladdr(reinterpret_cast<void*>(&library_is_static), &ours) != 0 &&
         dladdr(reinterpret_cast<void*>(&rd_kafka_version), &its) != 0 && ours.dli_fbase == its.dli_fbase;
}

std::optional<std::string> option_warning(std::string_view name, std::string_view value) {
  if (name == "sasl.mechanism" || name == "sasl.mechanisms") return mechanism_warning(value);
  if (name == "ssl.certificate.pem" && has_intermediates(value) && library_is_older_than(2, 8))
    return "librdkafka " + library_version() +
           " sends only the first certificate of \"ssl.certificate.pem\"; 2.8.0 or newer sends the intermediate "
           "ones as well, and any version does with a file, \"ssl.certificate.location\"";
  return std::nullopt;
}

}  // namespace outbox::kafka
