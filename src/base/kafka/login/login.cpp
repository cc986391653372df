#include "base/kafka/login/login.hpp"

#include <algorithm>
#include <array>
#include <cstdlib>

#include "base/kafka/login/aws.hpp"
#include "base/kafka/login/oauth.hpp"
#include "base/kafka/words.hpp"

namespace outbox::kafka {

namespace {

constexpr auto own_options = std::to_array<std::string_view>({
    "sasl.oauthbearer.method",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.audience",
    "sasl.oauthbearer.header.urlencode",
    "sasl.oauthbearer.extensions",
    "sasl.oauthbearer.token.file",
    "https.ca.location",
    "https.ca.pem",
});

std::string_view main_name(std::string_view name) {
  if (name == "sasl.mechanisms") return "sasl.mechanism";
  if (name == "metadata.broker.list") return "bootstrap.servers";
  if (name == "sasl.oauthbearer.client.credentials.client.id") return "sasl.oauthbearer.client.id";
  if (name == "sasl.oauthbearer.client.credentials.client.secret") return "sasl.oauthbearer.client.secret";
  return name;
}

bool is_own(std::string_view name) {
  return name.starts_with("aws.") || std::ranges::count(own_options, main_name(name)) > 0;
}

// Newer versions of librdkafka know further grants, which are left to them.
bool asks_for_other_grant(const Property& property) {
  const auto& [name, value] = property;
  return name.starts_with("sasl.oauthbearer.assertion.") ||
         (name == "sasl.oauthbearer.grant.type" && value != "client_credentials") ||
         (name == "sasl.oauthbearer.metadata.authentication.type" && value != "none");
}

// A backslash makes the separator behind it a part of the text, as in librdkafka's lists.
std::vector<std::string> split(std::string_view text, std::string_view separators) {
  const auto separates = [&](std::size_t at) { return at < text.size() && words::has(separators, text.substr(at, 1)); };
  std::vector<std::string> parts(1);
  for (std::size_t at = 0; at < text.size(); at++) {
    if (separates(at))
      parts.emplace_back();
    else
      parts.back() += text[text[at] == '\\' && separates(at + 1) ? ++at : at];
  }
  std::erase(parts, "");
  return parts;
}

}  // namespace

Login::Login(const std::vector<Property>& properties, Values variables) : variables_(std::move(variables)) {
  for (const auto& [given, value] : properties) {
    const std::string_view name = main_name(given);
    if (is_own(name) || name == "sasl.mechanism" || name == "bootstrap.servers" || name == "security.protocol")
      options_[std::string(name)] = value;
  }
  if (option("sasl.mechanism") == "AWS_MSK_IAM")
    kind_ = Kind::aws;
  else if (option("sasl.mechanism") == "OAUTHBEARER" && !option("sasl.oauthbearer.token.file").empty())
    kind_ = Kind::token_file;
  else if (option("sasl.mechanism") == "OAUTHBEARER" && std::ranges::none_of(properties, asks_for_other_grant) &&
           (option("sasl.oauthbearer.method") == "oidc" || !option("sasl.oauthbearer.token.endpoint.url").empty()))
    kind_ = Kind::oauth;
}

Login::Values Login::aws_variables() {
  Values found;
  for (const char* name :
       {"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_WEB_IDENTITY_TOKEN_FILE",
        "AWS_ROLE_ARN", "AWS_ROLE_SESSION_NAME", "AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL",
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
        "AWS_EC2_METADATA_SERVICE_ENDPOINT", "AWS_EC2_METADATA_DISABLED"})
    if (const char* value = std::getenv(name)) found[name] = value;
  return found;
}

const std::string& Login::value_in(const Values& values, std::string_view name) {
  static const auto* const none = new std::string;  // never destroyed, since a thread may outlast static objects
  const auto found = values.find(name);
  return found != values.end() ? found->second : *none;
}

std::string Login::error() const {
  std::vector<const char*> needed;
  if (kind_ == Kind::oauth)
    needed = {"sasl.oauthbearer.token.endpoint.url", "sasl.oauthbearer.client.id", "sasl.oauthbearer.client.secret"};
  if (kind_ == Kind::aws && (option("aws.credentials").empty() || option("aws.credentials") == "mapping"))
    needed = {"aws.access.key.id", "aws.secret.access.key"};
  for (const char* name : needed)
    if (option(name).empty())
      return std::string("this login needs the option \"") + name + '"' +
             (kind_ == Kind::aws ? " in the user mapping, or another source of keys in \"aws.credentials\"" : "");
  if (kind_ == Kind::aws && aws_region().empty())
    return "the names in \"bootstrap.servers\" do not contain the region of Amazon MSK: set the option \"aws.region\"";
  const std::string& protocol = option("security.protocol");
  if (kind_ != Kind::none && !protocol.starts_with("SASL_") && !protocol.starts_with("sasl_"))
    return "a login with a token needs \"security.protocol\" 'SASL_SSL'";
  const auto lacks_value = [](std::string_view pair) { return pair.find('=') == std::string_view::npos; };
  if (kind_ != Kind::none && std::ranges::any_of(split(option("sasl.oauthbearer.extensions"), ", "), lacks_value))
    return "\"sasl.oauthbearer.extensions\" must have the form name=value,name=value; write a comma within a value as "
           "\\,";
  return {};
}

std::vector<Property> Login::for_librdkafka(const std::vector<Property>& properties) const {
  const bool has_other_grant = std::ranges::any_of(properties, asks_for_other_grant) && kind_ == Kind::none;
  std::vector<Property> rest;
  for (const Property& property : properties)
    if (!is_own(property.first) || (has_other_grant && !property.first.starts_with("aws."))) rest.push_back(property);
  if (kind_ == Kind::aws) rest.emplace_back("sasl.mechanism", "OAUTHBEARER");
  return rest;
}

std::vector<std::string> Login::extensions() const {
  std::vector<std::string> words;
  for (const std::string_view pair : split(option("sasl.oauthbearer.extensions"), ", ")) {
    words.emplace_back(pair.substr(0, pair.find('=')));
    words.emplace_back(pair.substr(std::min(words.back().size() + 1, pair.size())));
  }
  return words;
}

// As in b-1.shop.a1b2c3.c2.kafka.eu-central-1.amazonaws.com and boot-a1b2c3.c1.kafka-serverless.us-east-1.amazonaws.com.
std::string Login::aws_region() const {
  if (!option("aws.region").empty()) return option("aws.region");
  const auto labels = split(option("bootstrap.servers"), ".,: ");
  for (std::size_t i = 2; i < labels.size(); i++)
    if (labels[i] == "amazonaws" && labels[i - 2].starts_with("kafka")) return labels[i - 1];
  return {};
}

Token Login::fetch(const std::atomic<bool>& stopped) const {
  if (kind_ == Kind::token_file) return read_token_file(option("sasl.oauthbearer.token.file"));
  if (kind_ == Kind::oauth) return fetch_oauth_token(*this, stopped);
  return sign_msk_token(fetch_aws_keys(*this, stopped), aws_region(), WallClock::now());
}

}  // namespace outbox::kafka
