#include "write/config/options/java_names.hpp"

#include <algorithm>
#include <array>
#include <numeric>
#include <vector>

namespace outbox::config {

namespace {

constexpr JavaName only_java(std::string_view name, std::string_view why = "Only Java's client needs it.") {
  return {name, JavaName::Kind::meaningless, why};
}
constexpr JavaName java_tuning(std::string_view name, std::string_view advice) {
  return {name, JavaName::Kind::tuning, advice};
}
constexpr JavaName java_login(std::string_view name, std::string_view advice) {
  return {name, JavaName::Kind::login, advice};
}

constexpr std::string_view of_registry = "It is not among the options that outbox has for a Schema Registry.";
constexpr std::string_view of_serializers = "Keys and payloads are sent as they were enqueued.";
constexpr std::string_view of_later_library = "This version of librdkafka does not use it.";

constexpr std::array java_names = std::to_array<JavaName>({
    java_login("sasl.jaas.config",
               "Write \"sasl.username\" and \"sasl.password\" in the user mapping, or for OAuth "
               "\"sasl.oauthbearer.client.id\" and "
               "\"sasl.oauthbearer.client.secret\". outbox.configure_kafka() translates a whole file."),
    java_login(
        "ssl.truststore.",
        "Put the certificate of the CA into the server's option \"ssl.ca.pem\", or the path of a PEM file into "
        "\"ssl.ca.location\"; neither has a password. keytool -list -rfc prints the certificates of a truststore."),
    java_login("ssl.keystore.key", "Write \"ssl.key.pem\" in the user mapping."),
    java_login("ssl.keystore.certificate.chain", "Write \"ssl.certificate.pem\"."),
    java_tuning("max.request.size", "Set outbox.max_message_bytes instead."),
    java_tuning("buffer.memory", "Its name here is \"queue.buffering.max.kbytes\", in kB."),
    java_tuning("send.buffer.bytes", "Its name here is \"socket.send.buffer.bytes\"."),
    java_tuning("receive.buffer.bytes", "Its name here is \"socket.receive.buffer.bytes\"."),
    java_tuning("compression.gzip.level", "Its name here is \"compression.level\"."),
    java_tuning("compression.lz4.level", "Its name here is \"compression.level\"."),
    java_tuning("compression.zstd.level", "Its name here is \"compression.level\"."),
    java_tuning(
        "partitioner.class",
        "outbox chooses partitions as Java's default partitioner does, unless outbox.set_record_format() gives a "
        "topic another partitioner or a message has the header outbox-partition. "
        "outbox.check_kafka(topic => 'TOPIC') shows whether keys would move."),
    java_tuning("partitioner.", "outbox chooses partitions as Java's default partitioner does."),
    java_tuning("ssl.enabled.protocols", "The configuration of OpenSSL chooses the versions of TLS."),
    only_java("ssl.keystore.type", "\"ssl.keystore.location\" is always read as PKCS#12."),
    only_java("key.serializer", of_serializers),
    only_java("value.serializer", of_serializers),
    only_java("key.deserializer", of_serializers),
    only_java("value.deserializer", of_serializers),
    only_java("schema.registry.", of_registry),
    only_java("basic.auth.", of_registry),
    only_java("bearer.auth.", of_registry),
    only_java("auto.register.schemas", of_registry),
    only_java("use.latest.version", of_registry),
    only_java("specific.avro.reader", of_registry),
    only_java("client.dns.lookup", of_later_library),
    only_java("retry.backoff.max.ms", of_later_library),
    only_java("enable.metrics.push", of_later_library),
    only_java("metadata.recovery.", of_later_library),
    only_java("max.block.ms"),
    only_java("metadata.max.idle.ms"),
    only_java("default.api.timeout.ms"),
    only_java("socket.connection.setup.timeout.max.ms"),
    only_java("interceptor.classes"),
    only_java("metric.reporters"),
    only_java("metrics."),
    only_java("auto.include.jmx.reporter"),
    only_java("security.providers"),
    only_java("sasl.client.callback.handler.class"),
    only_java("sasl.login."),
    only_java("sasl.oauthbearer.jwt.retriever.class"),
    only_java("sasl.oauthbearer.jwt.validator.class"),
    only_java("sasl.kerberos.ticket.renew."),
    only_java("ssl.protocol"),
    only_java("ssl.provider"),
    only_java("ssl.keymanager.algorithm"),
    only_java("ssl.trustmanager.algorithm"),
    only_java("ssl.secure.random.implementation"),
});

constexpr std::array common_names = std::to_array<std::string_view>({
    "bootstrap.servers",
    "security.protocol",
    "sasl.mechanism",
    "sasl.username",
    "sasl.password",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.key.location",
    "ssl.key.pem",
    "client.id",
    "linger.ms",
    "batch.size",
    "compression.type",
    "socket.timeout.ms",
    "request.timeout.ms",
    "connections.max.idle.ms",
    "metadata.max.age.ms",
    "sasl.oauthbearer.method",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.oauthbearer.token.file",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.extensions",
    "aws.region",
    "aws.credentials",
    "schema.registry.url",
});

// Levenshtein's distance.
std::size_t letters_between(std::string_view a, std::string_view b) {
  std::vector<std::size_t> row(b.size() + 1);
  std::iota(row.begin(), row.end(), 0);
  for (const char letter : a) {
    std::size_t diagonal = row[0]++;
    for (std::size_t i = 1; i < row.size(); i++) {
      const std::size_t replaced = diagonal + (letter == b[i - 1] ? 0 : 1);
      diagonal = row[i];
      row[i] = std::min({replaced, row[i] + 1, row[i - 1] + 1});
    }
  }
  return row.back();
}

}  // namespace

const JavaName* find_java_name(std::string_view name) {
  const auto* found = std::ranges::find_if(java_names, [name](const JavaName& java) {
    return java.name.ends_with('.') ? name.starts_with(java.name) : name == java.name;
  });
  return found == java_names.end() ? nullptr : found;
}

std::string_view similar_name(std::string_view name) {
  for (const std::string_view common : common_names)
    if (common != name && letters_between(name, common) <= 2) return common;
  return {};
}

}  // namespace outbox::config
