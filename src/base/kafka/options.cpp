// Gets the name and value of one librdkafka property, hands on whether it may stand where somebody wants to put it.
//
// Three tables, by what a property could do: break a guarantee of ours, read files or run code as the server, or
// give a secret away. What is in none of them is librdkafka's to judge, unless it is an option of our own logins
// or for the Schema Registry.
#include "base/kafka/options.hpp"

#include <librdkafka/rdkafka.h>

#include <algorithm>
#include <array>
#include <charconv>

#include "base/kafka/handles.hpp"
#include "base/kafka/library.hpp"
#include "base/kafka/partitioner.hpp"
#include "base/kafka/words.hpp"

namespace outbox::kafka {

namespace {

struct Fixed {
  std::string_view name;
  std::string_view why;
  const char* value = nullptr;  // who sets just this one may: providers of Kafka hand out such options
};

constexpr std::string_view only_acks_all = "a message counts as published only when all in-sync replicas have it";
constexpr std::string_view no_timeout =
    "a message is sent until Kafka has it; with a time limit it could be reported lost and be on the topic";
constexpr std::string_view always_retried = "a message is sent until Kafka has it";
constexpr std::string_view own_events = "outbox takes reports, errors and logs through librdkafka's event queues";
constexpr std::string_view not_transactional = "outbox publishes at least once, without Kafka transactions";
constexpr std::string_view no_callbacks = "it can only be set by a program";
constexpr std::string_view needs_current_protocol = "idempotence and headers need the protocol that brokers announce";

constexpr std::array fixed_properties = std::to_array<Fixed>({
    {"acks", only_acks_all, "all"},
    {"request.required.acks", only_acks_all, "all"},
    {"enable.idempotence", "repeats must not be stored twice or out of order", "true"},
    {"enable.gapless.guarantee", "one refused message would end the producer for all"},
    {"partitioner", "the partitioner belongs to the rule of a topic", "murmur2_random"},
    {"message.timeout.ms", no_timeout, "0"},
    {"delivery.timeout.ms", no_timeout, "0"},
    {"message.send.max.retries", always_retried, "2147483647"},
    {"retries", always_retried, "2147483647"},
    {"transactional.id", not_transactional},
    {"transaction.timeout.ms", not_transactional},
    {"queuing.strategy", "messages of one key are sent in order"},
    {"msg_order_cmp", "messages of one key are sent in order"},
    {"delivery.report.only.error", own_events},
    {"produce.offset.report", own_events},
    {"log.queue", own_events},
    {"enabled_events", own_events},
    {"topic.blacklist", "messages of a hidden topic would wait for ever"},
    {"topic.denylist", "messages of a hidden topic would wait for ever"},
    {"internal.termination.signal", "signals in a server process belong to the server"},
    {"api.version.request", needs_current_protocol, "true"},
    {"api.version.fallback.ms", needs_current_protocol},
    {"broker.version.fallback", needs_current_protocol},
    {"builtin.features", no_callbacks},
    {"interceptors", no_callbacks},
    {"opaque", no_callbacks},
    {"default_topic_conf", no_callbacks},
    {"ssl_key", no_callbacks},
    {"ssl_certificate", no_callbacks},
    {"ssl_ca", no_callbacks},
    {"ssl_engine_callback_data", no_callbacks},
});

// sasl.kerberos.*: librdkafka puts them into a command line that it gives to a shell.
constexpr std::array superuser_properties = std::to_array<std::string_view>({
    "plugin.library.paths",
    "ssl.engine.location",
    "ssl.engine.id",
    "ssl.providers",
    "ssl.key.location",
    "ssl.certificate.location",
    "ssl.ca.location",
    "ssl.crl.location",
    "ssl.keystore.location",
    "https.ca.location",
    "sasl.kerberos.kinit.cmd",
    "sasl.kerberos.keytab",
    "sasl.kerberos.principal",
    "sasl.kerberos.service.name",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.oauthbearer.token.file",
    "sasl.oauthbearer.method",
    "sasl.oauthbearer.metadata.authentication.type",
    "sasl.oauthbearer.assertion.private.key.file",
    "sasl.oauthbearer.assertion.file",
    "sasl.oauthbearer.assertion.jwt.template.file",
    "offset.store.path",
    "schema.registry.url",
    "bearer.auth.issuer.endpoint.url",
    "schema.registry.ssl.ca.location",
});

constexpr std::array secret_properties = std::to_array<std::string_view>({
    "sasl.password",
    "ssl.key.password",
    "ssl.key.pem",
    "ssl.keystore.password",
    "sasl.oauthbearer.config",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.assertion.private.key.passphrase",
    "sasl.oauthbearer.assertion.private.key.pem",
    "aws.secret.access.key",
    "aws.session.token",
    "basic.auth.user.info",
    "schema.registry.basic.auth.user.info",
    "bearer.auth.token",
    "bearer.auth.client.secret",
    "schema.registry.ssl.key.pem",
});

// Not secret, but they belong to somebody as a secret does.
constexpr std::array credential_properties = std::to_array<std::string_view>({
    "sasl.username",
    "ssl.certificate.pem",
    "ssl.certificate.location",
    "ssl.key.location",
    "ssl.keystore.location",
    "sasl.kerberos.keytab",
    "sasl.kerberos.principal",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.audience",
    "sasl.oauthbearer.extensions",
    "sasl.oauthbearer.assertion.private.key.file",
    "sasl.oauthbearer.assertion.file",
    "sasl.oauthbearer.assertion.claim.sub",
    "sasl.oauthbearer.token.file",
    "aws.access.key.id",
    "bearer.auth.client.id",
    "bearer.auth.scope",
    "bearer.auth.identity.pool.id",
    "schema.registry.ssl.certificate.pem",
});

// outbox gets the tokens itself, so these work with every librdkafka, also with one that was built without OIDC.
constexpr std::array own_login_properties = std::to_array<std::string_view>({
    "sasl.oauthbearer.method",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.oauthbearer.token.file",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.audience",
    "sasl.oauthbearer.header.urlencode",
    "sasl.oauthbearer.extensions",
    "https.ca.location",
    "https.ca.pem",
    "aws.region",
    "aws.credentials",
    "aws.access.key.id",
    "aws.secret.access.key",
    "aws.session.token",
});

constexpr std::array registry_properties = std::to_array<std::string_view>({
    "schema.registry.url",
    "basic.auth.user.info",
    "schema.registry.basic.auth.user.info",
    "basic.auth.credentials.source",
    "bearer.auth.credentials.source",
    "bearer.auth.token",
    "bearer.auth.issuer.endpoint.url",
    "bearer.auth.client.id",
    "bearer.auth.client.secret",
    "bearer.auth.scope",
    "bearer.auth.logical.cluster",
    "bearer.auth.identity.pool.id",
    "schema.registry.ssl.ca.location",
    "schema.registry.ssl.ca.pem",
    "schema.registry.ssl.certificate.pem",
    "schema.registry.ssl.key.pem",
});

// Without session.timeout.ms, which says nothing to a producer: Confluent Cloud puts it into the options for all clients.
constexpr std::array consumer_properties = std::to_array<std::string_view>({
    "group.id",
    "group.instance.id",
    "group.protocol",
    "group.protocol.type",
    "group.remote.assignor",
    "partition.assignment.strategy",
    "heartbeat.interval.ms",
    "coordinator.query.interval.ms",
    "max.poll.interval.ms",
    "max.poll.records",
    "enable.auto.commit",
    "auto.commit.enable",
    "auto.commit.interval.ms",
    "enable.auto.offset.store",
    "queued.min.messages",
    "queued.max.messages.kbytes",
    "fetch.wait.max.ms",
    "fetch.queue.backoff.ms",
    "fetch.message.max.bytes",
    "max.partition.fetch.bytes",
    "fetch.max.bytes",
    "fetch.min.bytes",
    "fetch.error.backoff.ms",
    "offset.store.method",
    "offset.store.sync.interval.ms",
    "isolation.level",
    "enable.partition.eof",
    "check.crcs",
    "auto.offset.reset",
    "consume.callback.max.messages",
    "share.acknowledgement.mode",
});

template <std::size_t N>
bool contains(const std::array<std::string_view, N>& names, std::string_view name) {
  return std::ranges::find(names, name) != names.end();
}

constexpr const char* nothing_published = "Nothing is published with this server while it is set.";

std::string quoted(std::string_view name) { return '"' + std::string(name) + '"'; }

// A version of librdkafka that is not out yet may know names that ours does not.
bool sounds_secret(std::string_view name) {
  constexpr auto words =
      std::to_array<std::string_view>({"password", "passphrase", "secret", "private.key.pem", "key.pem"});
  return std::ranges::any_of(words, [&](auto word) { return name.find(word) != std::string_view::npos; });
}

// As librdkafka writes a value itself: "-1" is "all", "TRUE" is "true". Nothing where it does not take it.
std::optional<std::string> own_spelling(const char* name, const char* value) {
  const ConfHandle scratch(rd_kafka_conf_new());
  std::array<char, 512> text{};
  std::size_t size = text.size();
  if (rd_kafka_conf_set(scratch.get(), name, value, nullptr, 0) != RD_KAFKA_CONF_OK ||
      rd_kafka_conf_get(scratch.get(), name, text.data(), &size) != RD_KAFKA_CONF_OK)
    return std::nullopt;
  return text.data();
}

bool same_value(std::string_view name, std::string_view value, const char* other) {
  const std::string name_text(name);
  const auto spelling = own_spelling(name_text.c_str(), std::string(value).c_str());
  return spelling && spelling == own_spelling(name_text.c_str(), other);
}

// librdkafka's "consistent" places keys as "consistent_random" does, and so on. They differ only for records without a key.
std::string hint_for_partitioner(std::string_view value) {
  const std::string name = words::lower(words::trim(value));
  const auto partitioner = partitioner_named(name.ends_with("_random") ? name : name + "_random");
  if (!partitioner)
    return "Leave it out. outbox.set_record_format() offers murmur2_random, which is the default, consistent_random "
           "and fnv1a_random. The header outbox-partition sets the partition of one message.";
  if (partitioner == Partitioner::murmur2_random) return "Leave it out. outbox places keys in this way by default.";
  return "Leave it out. To keep keys in their partitions, run for each topic or prefix: SELECT "
         "outbox.set_record_format('TOPIC', partitioner => '" +
         std::string(name_of(*partitioner)) + "');";
}

std::optional<Verdict> check_guarantee(std::string_view name, std::string_view value) {
  const auto refuse = [&](std::string_view why, std::string hint) {
    return Verdict{Verdict::Kind::guarantee, quoted(name) + " cannot be set: " + std::string(why), std::move(hint)};
  };
  const auto* fixed = std::ranges::find(fixed_properties, name, &Fixed::name);
  if (fixed != fixed_properties.end()) {
    if (fixed->value != nullptr && same_value(name, value, fixed->value)) return std::nullopt;
    return refuse(fixed->why, name == "partitioner" ? hint_for_partitioner(value) : "Leave it out.");
  }
  if (name == "message.max.bytes")
    return refuse("it follows the size that enqueue accepts", "Set outbox.max_message_bytes instead.");
  if (name.ends_with("_cb")) return refuse(no_callbacks, "Leave it out.");
  if (name.starts_with("test.") || name.starts_with("ut_")) {
    return refuse("it replaces Kafka by a test double, and messages would be gone", "Leave it out.");
  }
  if (contains(consumer_properties, name))
    return refuse("it is a consumer's property, and outbox sets those itself", "Leave it out.");
  if (name == "max.in.flight" || name == "max.in.flight.requests.per.connection") {
    int number = 0;
    std::from_chars(value.data(), value.data() + value.size(), number);
    if (number > 5) return refuse("Kafka keeps the order of at most 5 requests in flight", "Use 1 to 5.");
  }
  if (name == "queue.buffering.max.messages" && value == "0") {
    return refuse("0 means without limit, and the server's memory is limited", "Use 1 or more.");
  }
  return std::nullopt;
}

bool runs_as_server(std::string_view name, std::string_view value) {
  if (contains(superuser_properties, name) || !secret_in_file(name).empty()) return true;
  if (name == "aws.credentials")
    return words::is_one_of(words::lower(value), {"environment", "web_identity", "container", "instance"});
  return (name == "sasl.mechanism" || name == "sasl.mechanisms") && value == "GSSAPI";  // runs kinit
}

std::string superuser_hint(std::string_view name) {
  if (name == "schema.registry.ssl.ca.location") return "Put the certificate in as text: schema.registry.ssl.ca.pem.";
  if (!name.starts_with("ssl.") || name.ends_with(".file")) return "Let a superuser own the server.";
  std::string hint = "Put certificates and keys in as text: ssl.ca.pem, ssl.certificate.pem, ssl.key.pem.";
  if (name == "ssl.certificate.location" && library_is_older_than(2, 8))
    hint += " With intermediate certificates librdkafka " + library_version() +
            " needs the file: then let a superuser own the server.";
  return hint;
}

// A crash of the worker would end all sessions of the server.
std::optional<Verdict> check_crash(std::string_view name, std::string_view value) {
  if (name != "enable.sasl.oauthbearer.unsecure.jwt" || !library_is_older_than(2, 2) ||
      !same_value(name, value, "true"))
    return std::nullopt;
  return Verdict{Verdict::Kind::unknown,
                 "librdkafka " + library_version() + " crashes when it renews a token of " + quoted(name) +
                     "; 2.2.0 or newer does not",
                 nothing_published};
}

Verdict check_own_value(std::string_view name, std::string_view value) {
  const auto refuse = [name](std::string hint) {
    return Verdict{Verdict::Kind::bad_value, "outbox does not accept the value of " + quoted(name), std::move(hint)};
  };
  const std::string word = words::lower(value);
  if (name == "sasl.oauthbearer.method" && !words::is_one_of(word, {"default", "oidc"}))
    return refuse("Use default or oidc.");
  if (name == "sasl.oauthbearer.header.urlencode" && !words::is_one_of(word, {"true", "false"}))
    return refuse("Use true or false.");
  if (name == "aws.credentials" && word != "mapping" && !runs_as_server(name, word))
    return refuse("Use mapping, environment, web_identity, container or instance.");
  if ((name == "basic.auth.credentials.source" && !words::is_one_of(word, {"", "url", "user_info", "sasl_inherit"})) ||
      (name == "bearer.auth.credentials.source" &&
       !words::is_one_of(word, {"", "static_token", "oauthbearer", "sasl_oauthbearer_inherit"})))
    return {Verdict::Kind::unknown, "outbox does not know this value of " + quoted(name) + ", and ignores it",
            name.starts_with("basic") ? "Use USER_INFO or SASL_INHERIT."
                                      : "Use STATIC_TOKEN, OAUTHBEARER or SASL_OAUTHBEARER_INHERIT."};
  // The region becomes part of a host name, and who is no superuser must not choose an address with it.
  if (name == "aws.region" &&
      (word.empty() || word.find_first_not_of("abcdefghijklmnopqrstuvwxyz0123456789-") != std::string::npos))
    return refuse("Write a region as in eu-central-1.");
  if (name == "schema.registry.url" && words::has(value, "@"))
    return {Verdict::Kind::secret, quoted(name) + " contains a login, and everyone can read the options of a server",
            "Put name:password into \"basic.auth.user.info\" of the user mapping."};
  if (name.ends_with(".file") && value.empty()) return refuse("Write the path of a file on the database server.");
  return {};
}

Verdict check_value(std::string_view name, std::string_view value) {
  if (contains(own_login_properties, name) || is_registry_option(name) || !secret_in_file(name).empty())
    return check_own_value(name, value);
  if (auto verdict = check_crash(name, value)) return *verdict;
  const ConfHandle scratch(rd_kafka_conf_new());
  std::array<char, 512> text{};
  const auto result =
      rd_kafka_conf_set(scratch.get(), std::string(name).c_str(), std::string(value).c_str(), text.data(), text.size());
  const bool left_out = std::string_view(text.data()).find("not supported in this build") != std::string_view::npos;
  if (result == RD_KAFKA_CONF_UNKNOWN || left_out) {
    return {Verdict::Kind::unknown,
            "librdkafka " + library_version() + (left_out ? " was built without " : " does not know ") + quoted(name),
            nothing_published};
  }
  if (result == RD_KAFKA_CONF_OK) return {};
  if (is_secret(name) || contains(credential_properties, name)) {
    return {Verdict::Kind::bad_value, "librdkafka does not accept the value of " + quoted(name), ""};
  }
  return {Verdict::Kind::bad_value, "librdkafka does not accept the value of " + quoted(name) + ": " + text.data(), ""};
}

}  // namespace

bool is_secret(std::string_view name) {
  return contains(secret_properties, name) || (sounds_secret(name) && secret_in_file(name).empty());
}

bool is_credential(std::string_view name) { return contains(credential_properties, name); }

std::string_view secret_in_file(std::string_view name) {
  constexpr std::string_view suffix = ".file";
  if (!name.ends_with(suffix)) return {};
  name.remove_suffix(suffix.size());
  const bool is_text =
      contains(secret_properties, name) || (is_credential(name) && !contains(superuser_properties, name));
  return is_text ? name : std::string_view();
}

bool is_registry_option(std::string_view name) {
  return contains(registry_properties, name) || contains(registry_properties, secret_in_file(name));
}

bool knows_option(std::string_view name) {
  // The tables come first, since setting some of their properties loads a library.
  if (contains(superuser_properties, name) || contains(secret_properties, name) || is_credential(name) ||
      contains(own_login_properties, name) || contains(consumer_properties, name) || is_registry_option(name) ||
      !secret_in_file(name).empty())
    return true;
  const ConfHandle scratch(rd_kafka_conf_new());
  std::array<char, 512> text{};
  const auto result = rd_kafka_conf_set(scratch.get(), std::string(name).c_str(), "0", text.data(), text.size());
  // librdkafka lists two of Java's names only to say that it does not support them.
  return result != RD_KAFKA_CONF_UNKNOWN && !words::is_one_of(name, {"sasl.jaas.config", "ssl.truststore.location"});
}

// librdkafka does not tell the type of a property, but only a number has a range.
bool takes_number(std::string_view name) {
  if (contains(superuser_properties, name)) return false;
  const ConfHandle scratch(rd_kafka_conf_new());
  std::array<char, 512> text{};
  rd_kafka_conf_set(scratch.get(), std::string(name).c_str(), "-99999999", text.data(), text.size());
  return words::has(text.data(), "outside allowed range");
}

bool names_file(std::string_view name) {
  if (name == "sasl.oauthbearer.token.file" || !secret_in_file(name).empty()) return false;
  return name.ends_with(".location") || name.ends_with(".file") || name.ends_with(".keytab");
}

Verdict check_option(std::string_view name, std::string_view value, OptionOf place, bool superuser) {
  if (place == OptionOf::server && is_secret(name)) {
    return {Verdict::Kind::secret, quoted(name) + " is a secret, and everyone can read the options of a server",
            "Set it in the user mapping of the server's owner: CREATE USER MAPPING FOR ... SERVER ... OPTIONS (...)."};
  }
  if (auto verdict = check_guarantee(name, value)) return *verdict;
  if (place == OptionOf::user_mapping && !is_secret(name) && !is_credential(name) && secret_in_file(name).empty()) {
    return {Verdict::Kind::wrong_place, quoted(name) + " does not belong in a user mapping",
            "Set it as an option of the server."};
  }
  if (!superuser && runs_as_server(name, value)) {
    return {Verdict::Kind::superuser_only,
            "only a superuser may set " + quoted(name) +
                " to this value, since librdkafka then reads files, runs a program or calls an address as the server",
            superuser_hint(name)};
  }
  return check_value(name, value);
}

}  // namespace outbox::kafka
