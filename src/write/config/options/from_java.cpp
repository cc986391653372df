#include "write/config/options/from_java.hpp"

#include "base/kafka/words.hpp"

namespace outbox::config {

namespace words = kafka::words;

namespace {

using PropertyLines = std::vector<PropertyLine>;

Translation becomes(std::vector<kafka::Property> options, std::string note = "", bool warns = false) {
  return {std::move(options), std::move(note), warns, "", ""};
}

Translation untranslatable(std::string problem, std::string hint) {
  return {{}, "", false, std::move(problem), std::move(hint)};
}

// The last line of a name counts, in lower case.
std::string said_in(const PropertyLines& file, std::string_view name) {
  std::string value;
  for (const PropertyLine& line : file)
    if (line.name == name) value = words::lower(line.value);
  return value;
}

// AWS's library for Java also has a handler that logs in with IAM under the name OAUTHBEARER.
bool uses_msk_library(const PropertyLines& file) {
  return std::ranges::any_of(file, [](const PropertyLine& line) {
    return line.name.starts_with("sasl.") && words::has(line.value, "software.amazon.msk.auth.iam.");
  });
}

Translation from_token_endpoint(const std::string& url, const PropertyLines& file) {
  if (url.starts_with("file:"))
    return becomes({{"sasl.oauthbearer.token.file", url.substr(url.starts_with("file://") ? 7 : 5)}});
  Translation result = becomes({{"sasl.oauthbearer.token.endpoint.url", url}});
  if (said_in(file, "sasl.oauthbearer.method").empty()) result.options.emplace_back("sasl.oauthbearer.method", "oidc");
  return result;
}

// The names that begin with "oauth." are those of Strimzi's handler.
Translation from_oauth_module(const Jaas& jaas, const PropertyLines& file) {
  Translation result;
  std::string extensions;
  for (const auto& [name, value] : jaas.settings) {
    if (words::is_one_of(name, {"clientId", "clientID", "oauth.client.id"})) {
      result.options.emplace_back("sasl.oauthbearer.client.id", value);
    } else if (name == "clientSecret" || name == "oauth.client.secret") {
      result.options.emplace_back("sasl.oauthbearer.client.secret", value);
    } else if (name == "scope" || name == "oauth.scope") {
      result.options.emplace_back("sasl.oauthbearer.scope", value);
    } else if (name == "oauth.audience") {
      result.options.emplace_back("sasl.oauthbearer.audience", value);
    } else if (name == "oauth.token.endpoint.uri") {
      for (kafka::Property& option : from_token_endpoint(value, file).options)
        result.options.push_back(std::move(option));
    } else if (name.starts_with("extension_")) {
      extensions += (extensions.empty() ? "" : ",") + name.substr(name.find('_') + 1) + '=';
      for (const char c : value) extensions.append(c == ',' || c == ' ' ? "\\" : "") += c;
    } else {
      result.note =
          "Of \"sasl.jaas.config\" only client id, secret, scope, audience, token endpoint and extensions are used.";
      result.warns = true;
    }
  }
  if (!extensions.empty()) result.options.emplace_back("sasl.oauthbearer.extensions", extensions);
  if (jaas.settings.empty()) result.note = "It names only a class of Java.";
  return result;
}

Translation from_password_module(const Jaas& jaas) {
  Translation result;
  for (const auto& [name, value] : jaas.settings) {
    if (name == "username" || name == "password") result.options.emplace_back("sasl." + name, value);
    if (name == "tokenauth" && words::lower(value) == "true")
      return untranslatable("librdkafka cannot log in with a delegation token", "Use the name and password of a user.");
  }
  if (result.options.size() == 2 && result.options[0].first != result.options[1].first) return result;
  return untranslatable("\"sasl.jaas.config\" needs one username and one password",
                        "If it goes on in the next line, end this one with a backslash.");
}

Translation from_jaas(std::string_view text, const PropertyLines& file) {
  const std::optional<Jaas> jaas = read_jaas(text);
  if (!jaas)
    return untranslatable(
        "\"sasl.jaas.config\" cannot be read",
        "Its form is: LoginModule required name=\"value\" ...; with straight quotes, and a backslash at the end of "
        "each line but its last.");
  if (uses_msk_library(file)) {
    for (const kafka::Property& setting : jaas->settings)
      if (words::is_one_of(setting.first, {"awsRoleArn", "awsProfileName"}))
        return untranslatable("outbox cannot log in with " + setting.first,
                              "Take it out, and say with \"aws.credentials\" where the keys come from.");
    return becomes({{"sasl.mechanism", "AWS_MSK_IAM"}});
  }
  if (jaas->module == "PlainLoginModule" || jaas->module == "ScramLoginModule") return from_password_module(*jaas);
  if (jaas->module == "OAuthBearerLoginModule") return from_oauth_module(*jaas, file);
  return untranslatable("the login module of \"sasl.jaas.config\" is not for PLAIN, SCRAM, OAUTHBEARER or AWS_MSK_IAM",
                        "For Kerberos write \"sasl.kerberos.principal\" and \"sasl.kerberos.keytab\" in its place.");
}

Translation from_truststore(const PropertyLine& line, const PropertyLines& file) {
  if (line.name == "ssl.truststore.certificates") return becomes({{"ssl.ca.pem", line.value}});
  if (line.name != "ssl.truststore.location") return becomes({}, "Only Java's client needs it.");
  if (said_in(file, "ssl.truststore.type") == "pem") return becomes({{"ssl.ca.location", line.value}});
  if (!said_in(file, "ssl.ca.location").empty() || !said_in(file, "ssl.ca.pem").empty())
    return becomes({}, "Another line names the CA.");
  return becomes({},
                 "librdkafka cannot read a Java truststore. If the brokers have a CA of their own, add a line "
                 "ssl.ca.location with the path of its PEM file.",
                 true);
}

Translation from_keystore(const std::string& path, const PropertyLines& file) {
  const std::string type = said_in(file, "ssl.keystore.type");
  if (type == "pem") return becomes({{"ssl.certificate.location", path}, {"ssl.key.location", path}});
  if (type == "jks")
    return untranslatable(
        "librdkafka cannot read a keystore of type JKS",
        "Convert it with keytool -importkeystore -deststoretype PKCS12, and set ssl.keystore.type=PKCS12.");
  // Since Java 9 keytool writes PKCS#12 whatever the file is called, so the name alone is no reason to refuse it.
  if (type.empty() && path.ends_with(".jks"))
    return becomes(
        {{"ssl.keystore.location", path}},
        "The keystore must be PKCS#12; keytool -importkeystore -deststoretype PKCS12 converts one of type JKS.", true);
  return becomes({{"ssl.keystore.location", path}});
}

}  // namespace

Translation from_java(const PropertyLine& line, const std::vector<PropertyLine>& file) {
  if (line.name == "sasl.jaas.config") return from_jaas(line.value, file);
  if (line.name == "sasl.mechanism" && uses_msk_library(file)) return becomes({{line.name, "AWS_MSK_IAM"}});
  if (line.name == "sasl.oauthbearer.token.endpoint.url") return from_token_endpoint(line.value, file);
  if (line.name.starts_with("ssl.truststore.")) return from_truststore(line, file);
  if (line.name == "ssl.keystore.location") return from_keystore(line.value, file);
  if (line.name == "ssl.keystore.key") return becomes({{"ssl.key.pem", line.value}});
  if (line.name == "ssl.keystore.certificate.chain") return becomes({{"ssl.certificate.pem", line.value}});
  return becomes({{line.name, line.value}});
}

}  // namespace outbox::config
