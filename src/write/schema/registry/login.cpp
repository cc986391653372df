#include "write/schema/registry/login.hpp"

#include <mutex>
#include <optional>

#include "base/kafka/login/login.hpp"

namespace outbox::schema {

namespace {

using kafka::Login;
using kafka::Property;
using kafka::WallClock;

// Providers count tokens, so the process keeps its last one for half of its life. A TokenProvider would leave a thread in a session.
struct KeptToken {
  std::mutex mutex;  // for the others
  std::optional<Login> login;
  std::string value;
  WallClock::time_point fetched_at;
  WallClock::time_point renew_at;
};

KeptToken& kept_token() {
  static auto* const kept = new KeptToken;  // never destroyed, since a thread may outlast static objects
  return *kept;
}

std::string token_of(const Login& login, const std::atomic<bool>& stopped) {
  if (login.kind() == Login::Kind::token_file) return login.fetch(stopped).value;
  KeptToken& kept = kept_token();
  std::unique_lock lock(kept.mutex);
  if (kept.login == login && WallClock::now() < kept.renew_at) return kept.value;
  lock.unlock();
  const kafka::Token token = login.fetch(stopped);
  lock.lock();
  kept.login = login;
  kept.value = token.value;
  kept.fetched_at = WallClock::now();
  kept.renew_at = kept.fetched_at + (token.expires_at - kept.fetched_at) / 2;
  return token.value;
}

// As in Confluent's Java client, an option of the registry's own counts before the one that is inherited.
Login token_login(const std::vector<Property>& options, bool inherits) {
  std::vector<Property> properties;
  for (const Property& option : options)
    if (inherits || option.first.starts_with("https.")) properties.push_back(option);
  properties.emplace_back("sasl.mechanism", "OAUTHBEARER");
  properties.emplace_back("security.protocol", "SASL_SSL");
  for (const auto& [own, of_kafka] : {std::pair{"issuer.endpoint.url", "token.endpoint.url"},
                                      {"client.id", "client.id"},
                                      {"client.secret", "client.secret"},
                                      {"scope", "scope"}})
    if (std::string value = registry_option(options, std::string("bearer.auth.") + own); !value.empty())
      properties.emplace_back(std::string("sasl.oauthbearer.") + of_kafka, std::move(value));
  Login login(properties, {});
  if (login.kind() != Login::Kind::none && login.error().empty()) return login;
  throw kafka::LoginFailure(
      inherits
          ? "SASL_OAUTHBEARER_INHERIT needs a login to Kafka with a token file, or with a token endpoint, a client id "
            "and a secret"
          : R"(OAUTHBEARER needs "bearer.auth.issuer.endpoint.url", "bearer.auth.client.id" and "bearer.auth.client.secret")");
}

}  // namespace

std::string registry_option(const std::vector<Property>& options, std::string_view name) {
  std::string last;
  for (const Property& option : options)
    if (option.first == name) last = option.second;
  return last;
}

std::vector<Property> with_registry_login(std::vector<Property> options, const std::atomic<bool>& stopped) {
  const auto option = [&options](std::string_view name) { return registry_option(options, name); };
  if (!option("bearer.auth.token").empty() || !option("basic.auth.user.info").empty()) return options;
  const std::string source = option("bearer.auth.credentials.source");
  if (source == "OAUTHBEARER" || source == "SASL_OAUTHBEARER_INHERIT") {
    const Login login = token_login(options, source != "OAUTHBEARER");
    options.emplace_back("bearer.auth.token", token_of(login, stopped));
    const std::vector<std::string> extensions = login.extensions();
    for (std::size_t i = 0; i < extensions.size(); i += 2)
      if (extensions[i] == "identityPoolId" && option("bearer.auth.identity.pool.id").empty())
        options.emplace_back("bearer.auth.identity.pool.id", extensions[i + 1]);
  } else if (option("basic.auth.credentials.source") == "SASL_INHERIT") {
    if (option("sasl.username").empty())
      throw kafka::LoginFailure(R"(SASL_INHERIT needs "sasl.username" and "sasl.password")");
    options.emplace_back("basic.auth.user.info", option("sasl.username") + ':' + option("sasl.password"));
  }
  return options;
}

void note_refused_token() {
  KeptToken& kept = kept_token();
  const std::scoped_lock lock(kept.mutex);
  kept.renew_at = std::min(kept.renew_at, kept.fetched_at + std::chrono::seconds(30));
}

}  // namespace outbox::schema
