// Which librdkafka property may stand where.
#include <gtest/gtest.h>
#include <librdkafka/rdkafka.h>

#include <cstdlib>

#include "base/kafka/failure.hpp"
#include "base/kafka/library.hpp"
#include "base/kafka/options.hpp"
#include "write/config/options/option_number.hpp"
#include "write/config/options/pasted.hpp"
#include "write/config/options/typed.hpp"
#include "write/schema/registry/kind.hpp"

namespace outbox::kafka::test {
namespace {

using namespace config;
using schema::kind_of;
using Kind = Verdict::Kind;

struct Case {
  std::string name;
  std::string value;
  OptionOf place;
  bool superuser;
  Kind kind;
};

void PrintTo(const Case& c, std::ostream* out) {
  *out << c.name << '=' << c.value << (c.place == OptionOf::server ? " on the server" : " in a user mapping")
       << (c.superuser ? " by a superuser" : "");
}

class Options : public testing::TestWithParam<Case> {};

TEST_P(Options, AreAllowedOrRefusedAsTheTableSays) {
  const auto& c = GetParam();
  const auto verdict = check_option(c.name, c.value, c.place, c.superuser);
  EXPECT_EQ(verdict.kind, c.kind) << verdict.message;
  EXPECT_EQ(verdict.message.empty(), c.kind == Kind::ok);
  if (c.kind == Kind::ok) return;
  EXPECT_NE(verdict.message.find('"' + c.name + '"'), std::string::npos) << verdict.message;
}

constexpr auto server = OptionOf::server;
constexpr auto mapping = OptionOf::user_mapping;

INSTANTIATE_TEST_SUITE_P(Server, Options,
                         testing::Values(Case{"bootstrap.servers", "a:9092,b:9092", server, false, Kind::ok},
                                         Case{"security.protocol", "sasl_ssl", server, false, Kind::ok},
                                         Case{"sasl.mechanism", "SCRAM-SHA-256", server, false, Kind::ok},
                                         Case{"sasl.username", "alice", server, false, Kind::ok},
                                         Case{"linger.ms", "5", server, false, Kind::ok},
                                         Case{"compression.type", "lz4", server, false, Kind::ok},
                                         Case{"ssl.ca.pem", "x", server, false, Kind::ok},
                                         Case{"max.in.flight", "5", server, false, Kind::ok},
                                         Case{"no.such.property", "x", server, true, Kind::unknown},
                                         Case{"linger.ms", "soon", server, true, Kind::bad_value},
                                         Case{"linger.ms", "99999999", server, true, Kind::bad_value},
                                         Case{"compression.type", "rar", server, true, Kind::bad_value},
                                         Case{"security.protocol", "telepathy", server, true, Kind::bad_value},
                                         Case{"sasl.password", "hunter2", server, true, Kind::secret},
                                         Case{"ssl.key.pem", "x", server, true, Kind::secret},
                                         Case{"ssl.key.password", "x", server, true, Kind::secret},
                                         Case{"ssl.keystore.password", "x", server, true, Kind::secret},
                                         Case{"sasl.oauthbearer.config", "x", server, true, Kind::secret},
                                         Case{"sasl.oauthbearer.client.secret", "x", server, true, Kind::secret},
                                         Case{"some.future.password", "x", server, true, Kind::secret}));

INSTANTIATE_TEST_SUITE_P(Guarantees, Options,
                         testing::Values(Case{"acks", "1", server, true, Kind::guarantee},
                                         Case{"request.required.acks", "0", server, true, Kind::guarantee},
                                         Case{"enable.idempotence", "false", server, true, Kind::guarantee},
                                         Case{"enable.gapless.guarantee", "true", server, true, Kind::guarantee},
                                         Case{"partitioner", "random", server, true, Kind::guarantee},
                                         Case{"message.timeout.ms", "1000", server, true, Kind::guarantee},
                                         Case{"delivery.timeout.ms", "1000", server, true, Kind::guarantee},
                                         Case{"retries", "0", server, true, Kind::guarantee},
                                         Case{"message.send.max.retries", "0", server, true, Kind::guarantee},
                                         Case{"transactional.id", "x", server, true, Kind::guarantee},
                                         Case{"max.in.flight", "6", server, true, Kind::guarantee},
                                         Case{"max.in.flight.requests.per.connection", "100", server, true,
                                              Kind::guarantee},
                                         Case{"message.max.bytes", "100000", server, true, Kind::guarantee},
                                         Case{"queue.buffering.max.messages", "0", server, true, Kind::guarantee},
                                         Case{"queuing.strategy", "lifo", server, true, Kind::guarantee},
                                         Case{"delivery.report.only.error", "true", server, true, Kind::guarantee},
                                         Case{"log.queue", "false", server, true, Kind::guarantee},
                                         Case{"log_cb", "x", server, true, Kind::guarantee},
                                         Case{"dr_msg_cb", "x", server, true, Kind::guarantee},
                                         Case{"internal.termination.signal", "15", server, true, Kind::guarantee},
                                         Case{"test.mock.num.brokers", "1", server, true, Kind::guarantee},
                                         Case{"group.id", "x", server, true, Kind::guarantee},
                                         Case{"fetch.min.bytes", "1", server, true, Kind::guarantee},
                                         Case{"acks", "1", mapping, true, Kind::guarantee}));

// As providers of Kafka hand them out, for all clients alike.
INSTANTIATE_TEST_SUITE_P(WhatIsFixed, Options,
                         testing::Values(Case{"acks", "all", server, false, Kind::ok},
                                         Case{"acks", "-1", server, false, Kind::ok},
                                         Case{"request.required.acks", "all", server, false, Kind::ok},
                                         Case{"enable.idempotence", "true", server, false, Kind::ok},
                                         Case{"enable.idempotence", "TRUE", server, false, Kind::ok},
                                         Case{"retries", "2147483647", server, false, Kind::ok},
                                         Case{"partitioner", "murmur2_random", server, false, Kind::ok},
                                         Case{"api.version.request", "true", server, false, Kind::ok},
                                         Case{"session.timeout.ms", "45000", server, false, Kind::ok},
                                         Case{"acks", "many", server, false, Kind::guarantee},
                                         Case{"retries", "5", server, false, Kind::guarantee}));

INSTANTIATE_TEST_SUITE_P(Superuser, Options,
                         testing::Values(Case{"ssl.ca.location", "/etc/ssl/ca.pem", server, false,
                                              Kind::superuser_only},
                                         Case{"ssl.ca.location", "/etc/ssl/ca.pem", server, true, Kind::ok},
                                         Case{"ssl.keystore.location", "/x", server, false, Kind::superuser_only},
                                         Case{"ssl.key.location", "/x", mapping, false, Kind::superuser_only},
                                         Case{"ssl.key.location", "/x", mapping, true, Kind::ok},
                                         Case{"plugin.library.paths", "x.so", server, false, Kind::superuser_only},
                                         Case{"sasl.kerberos.kinit.cmd", "rm", server, false, Kind::superuser_only},
                                         Case{"sasl.kerberos.principal", "$(rm)", server, false, Kind::superuser_only},
                                         Case{"sasl.mechanism", "GSSAPI", server, false, Kind::superuser_only},
                                         Case{"ssl.engine.location", "x.so", server, false, Kind::superuser_only}));

INSTANTIATE_TEST_SUITE_P(UserMapping, Options,
                         testing::Values(Case{"sasl.username", "alice", mapping, false, Kind::ok},
                                         Case{"sasl.password", "hunter2", mapping, false, Kind::ok},
                                         Case{"ssl.key.password", "hunter2", mapping, false, Kind::ok},
                                         Case{"ssl.keystore.password", "x", mapping, false, Kind::ok},
                                         Case{"bootstrap.servers", "evil:9092", mapping, true, Kind::wrong_place},
                                         Case{"security.protocol", "plaintext", mapping, true, Kind::wrong_place},
                                         Case{"no.such.property", "x", mapping, true, Kind::wrong_place}));

TEST(OptionTexts, NeverRepeatAValueThatMayBeSecret) {
  for (const auto* name : {"sasl.password", "ssl.key.pem", "sasl.oauthbearer.config", "ssl.keystore.password"}) {
    for (const auto place : {OptionOf::server, OptionOf::user_mapping}) {
      const auto verdict = check_option(name, "hunter2-and-more", place, false);
      EXPECT_EQ((verdict.message + verdict.hint).find("hunter2"), std::string::npos) << verdict.message;
    }
  }
}

TEST(OptionTexts, TheLibraryIsTheOneThatThisRunIsMeantFor) {
  const char* expected = std::getenv("OUTBOX_TEST_LIBRDKAFKA");
  if (expected != nullptr)
    EXPECT_EQ(library_version(), expected);
  else
    EXPECT_EQ(rd_kafka_version(), RD_KAFKA_VERSION);
}

TEST(OptionTexts, AMechanismIsWarnedOfWhereTheLibraryCannotDoIt) {
  EXPECT_EQ(option_warning("sasl.mechanism", "PLAIN"), std::nullopt);
  EXPECT_EQ(option_warning("sasl.mechanism", "SCRAM-SHA-256").has_value(), rd_kafka_version() < 0x020601ff);
  EXPECT_EQ(option_warning("sasl.mechanisms", "GSSAPI").has_value(), rd_kafka_version() < 0x020b00ff);
  EXPECT_EQ(option_warning("sasl.mechanism", "AWS_MSK_IAM"), std::nullopt);
}

TEST(OptionTexts, AChainOfCertificatesIsWarnedOfWhereOnlyTheFirstOneIsSent) {
  const std::string certificate = "-----BEGIN CERTIFICATE-----\nMII\n-----END CERTIFICATE-----\n";
  const bool old = rd_kafka_version() < 0x020800ff;
  EXPECT_EQ(option_warning("ssl.certificate.pem", certificate), std::nullopt);
  EXPECT_EQ(option_warning("ssl.certificate.pem", certificate + certificate).has_value(), old);
  const auto verdict = check_option("ssl.certificate.location", "/x", server, false);
  EXPECT_EQ(verdict.hint.find("intermediate certificates") != std::string::npos, old) << verdict.hint;
}

TEST(OptionTexts, ATokenThatTheLibraryCannotRenewIsNotUsed) {
  const auto verdict = check_option("enable.sasl.oauthbearer.unsecure.jwt", "true", server, true);
  EXPECT_EQ(verdict.kind, rd_kafka_version() < 0x020200ff ? Kind::unknown : Kind::ok) << verdict.message;
  EXPECT_EQ(check_option("enable.sasl.oauthbearer.unsecure.jwt", "false", server, true).kind, Kind::ok);
}

TEST(TypedNumbers, AreTakenInTheUnitOfTheirProperty) {
  EXPECT_EQ(plain_number("socket.timeout.ms", "30,000"), "30000");
  EXPECT_EQ(plain_number("socket.timeout.ms", " 1.5 S "), "1500");
  EXPECT_EQ(plain_number("socket.timeout.ms", "1e3"), "1000");
  EXPECT_EQ(plain_number("linger.ms", "500us"), "0.5");
  EXPECT_EQ(plain_number("batch.size", "1 000 000"), "1000000");
  EXPECT_EQ(plain_number("queue.buffering.max.kbytes", "1GB"), "1048576");
  EXPECT_EQ(plain_number("topic.metadata.refresh.interval.ms", "-1"), "-1");
}

TEST(TypedNumbers, ThatCouldMeanTwoThingsAreNotGuessed) {
  for (const auto* value :
       {"30.000", "1,5s", "0,500", "3m", "5kB", "1.5", "1us", "4294967306", "-inf", "-nan", "5 # five", "-"})
    EXPECT_EQ(plain_number("socket.timeout.ms", value), std::nullopt) << value;
}

TEST(TypedOptions, AreHandedOnAsCheckOptionTakesThem) {
  const std::vector<std::pair<Property, Property>> cases = {
      {{"SASL.Mechanisms", "plain"}, {"sasl.mechanism", "PLAIN"}},
      {{"metadata.broker.list", "a:1"}, {"bootstrap.servers", "a:1"}},
      {{"aws.credentials", "Web_Identity"}, {"aws.credentials", "web_identity"}},
      {{"sasl.oauthbearer.method", "OIDC"}, {"sasl.oauthbearer.method", "oidc"}},
      {{"sasl.oauthbearer.client.credentials.client.id", "A"}, {"sasl.oauthbearer.client.id", "A"}},
      {{"connections_max_idle_ms", "3min"}, {"connections.max.idle.ms", "180000"}},
      {{"socket.timeout.ms", "10min"},
       {"socket.timeout.ms", "10min"}},  // out of range: it stays what it was to version 0.2
  };
  for (const auto& [typed, meant] : cases) {
    const Understood option = understand_option(typed.first, typed.second, server, true);
    EXPECT_TRUE(option.usable) << typed.first;
    EXPECT_EQ(Property(option.name, option.value), meant);
    EXPECT_EQ(check_option(option.name, option.value, server, true).kind, Kind::ok) << typed.first;
  }
}

TEST(OptionFiles, OfTokensAndSecretsAreNotThoseThatLibrdkafkaReads) {
  EXPECT_EQ(secret_in_file("aws.secret.access.key.file"), "aws.secret.access.key");
  EXPECT_FALSE(is_secret("sasl.password.file"));
  EXPECT_FALSE(names_file("sasl.oauthbearer.token.file"));
  EXPECT_TRUE(names_file("sasl.oauthbearer.assertion.file"));
  for (const auto* name : {"sasl.oauthbearer.token.file", "sasl.oauthbearer.assertion.file",
                           "sasl.oauthbearer.assertion.private.key.file"})
    EXPECT_EQ(secret_in_file(name), "") << name;
}

INSTANTIATE_TEST_SUITE_P(
    Registry, Options,
    testing::Values(Case{"schema.registry.url", "https://a/sr/,https://b", server, true, Kind::ok},
                    Case{"schema.registry.url", "https://a", server, false, Kind::superuser_only},
                    Case{"schema.registry.url", "https://a", mapping, true, Kind::wrong_place},
                    Case{"schema.registry.url", "https://a,https://me:x@b", server, true, Kind::secret},
                    Case{"basic.auth.user.info", "me:x", server, true, Kind::secret},
                    Case{"basic.auth.user.info", "me:x", mapping, false, Kind::ok},
                    Case{"bearer.auth.token", "x", server, true, Kind::secret},
                    Case{"bearer.auth.client.secret", "x", server, true, Kind::secret},
                    Case{"bearer.auth.issuer.endpoint.url", "https://a", server, false, Kind::superuser_only},
                    Case{"bearer.auth.issuer.endpoint.url", "https://a", mapping, true, Kind::wrong_place},
                    Case{"bearer.auth.token.file", "/t", server, true, Kind::ok},
                    Case{"bearer.auth.token.file", "/t", server, false, Kind::superuser_only},
                    Case{"schema.registry.ssl.ca.pem", "x", server, false, Kind::ok},
                    Case{"schema.registry.ssl.ca.location", "/c", server, false, Kind::superuser_only},
                    Case{"schema.registry.ssl.certificate.pem", "x", mapping, false, Kind::ok},
                    Case{"schema.registry.ssl.key.pem", "x", server, true, Kind::secret}));

TEST(RegistryOptions, HaveOneSpellingAndTheOthersOfJavaAreIgnored) {
  EXPECT_EQ(canonical_name("schema.registry.basic.auth.user.info"), "basic.auth.user.info");
  EXPECT_EQ(canonical_name("SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO_FILE"), "basic.auth.user.info.file");
  EXPECT_EQ(canonical_name("schema.registry.bearer.auth.client.id"), "bearer.auth.client.id");
  EXPECT_TRUE(understand_option("bearer.auth.sub.claim.name", "sub", server, true).left_out);
  // Version 0.3 ignored these, so they stop neither a restore nor the worker.
  for (const Understood& option : {understand_option("bearer.auth.credentials.source", "CUSTOM", server, true),
                                   understand_option("bearer.auth.logical.cluster", "lsrc-1", mapping, true)})
    EXPECT_TRUE(option.verdict.kind != Kind::ok && option.left_out && option.usable && option.restorable)
        << option.name;
}

TEST(RegistryOptions, WithASecretOnTheServerAreRestoredButNotUsed) {
  const Understood option = understand_option("basic.auth.user.info", "me:x", server, true);
  EXPECT_EQ(option.verdict.kind, Kind::secret);
  EXPECT_TRUE(option.restorable && option.usable && option.left_out);
  EXPECT_FALSE(understand_option("schema.registry.url", "https://a", server, false).restorable);
}

TEST(RegistryOptions, ThatAreStillPlaceholdersDoNotStopAPastedFile) {
  const Pasted pasted = understand_pasted("basic.auth.user.info={{ SR_API_KEY }}:{{ SR_API_SECRET }}", true);
  EXPECT_EQ(pasted.refusal.kind, Kind::ok);
  EXPECT_TRUE(pasted.lines.at(0).options.empty());
  EXPECT_EQ(understand_pasted("schema.registry.url=https://a", false).refusal.kind, Kind::superuser_only);
}

TEST(Schemas, AreToldApartByTheirText) {
  for (const auto* text : {R"({"type": "record"})", R"("string")", R"( ["null", "int"])", R"({"type": )"})
    EXPECT_EQ(kind_of(text), "AVRO") << text;
  for (const auto* text : {R"({"type": "object"})", R"({"$schema": "x"})", R"({"properties": {}})"})
    EXPECT_EQ(kind_of(text), "JSON") << text;
  EXPECT_EQ(kind_of("message Order {}"), "PROTOBUF");
}

TEST(Schemas, KeepTheirKindWhateverTheirAttributesAndCommentsSay) {
  for (const auto* text : {R"({"type": "record", "name": "R", "fields": [], "properties": {}})",
                           R"({"type": "record", "name": "R", "fields": [], "$schema": "x"})",
                           R"({"type": "string", "properties": {}})", R"(/* a message */ {"type": "long"})",
                           "\xEF\xBB\xBF// message\n{\"type\": \"long\"}", R"({"name": "message", )", "", " "})
    EXPECT_EQ(kind_of(text), "AVRO") << text;
  for (const auto* text : {R"({"type": "integer"})", R"({"oneOf": []})", R"({"type": "string", "$schema": "x"})",
                           R"({"type": ["object", "null"], "properties": {}})"})
    EXPECT_EQ(kind_of(text), "JSON") << text;
  EXPECT_EQ(kind_of("// {\"type\": \"long\"}\nmessage Order {}"), "PROTOBUF");
}

// The headers of the oldest version have no names for them.
TEST(Failures, OfLaterLibrariesAreKnownByTheirNumbers) {
  EXPECT_EQ(classify(static_cast<rd_kafka_resp_err_t>(-138)), Failure::neighbour)
      << "another one of the batch was refused";
  EXPECT_EQ(classify(static_cast<rd_kafka_resp_err_t>(-137)), Failure::broker) << "the broker has left";
}

}  // namespace
}  // namespace outbox::kafka::test
