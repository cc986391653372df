#include "write/config/options/typed.hpp"

#include "base/kafka/words.hpp"
#include "write/config/options/java_names.hpp"
#include "write/config/options/option_number.hpp"
#include "write/config/options/pem.hpp"

namespace outbox::config {

namespace words = kafka::words;

namespace {

std::string without_alias(std::string name) {
  if (name == "sasl.mechanisms") return "sasl.mechanism";
  if (name == "metadata.broker.list") return "bootstrap.servers";
  constexpr std::string_view of_registry = "schema.registry.";
  if (name.starts_with(of_registry) && kafka::is_registry_option(name.substr(of_registry.size())))
    return name.substr(of_registry.size());
  constexpr std::string_view longer = "sasl.oauthbearer.client.credentials.";
  if (name.starts_with(longer) && kafka::knows_option(name)) return "sasl.oauthbearer." + name.substr(longer.size());
  return name;
}

bool has_login_in_address(std::string_view name, std::string_view value) {
  if (name != "bootstrap.servers" && !words::has(value, "://")) return false;
  if (words::has(value, "://")) value.remove_prefix(value.find("://") + 3);
  const std::string_view authority = value.substr(0, value.find('/'));
  return words::has(authority, "@") && authority.find(':') < authority.find('@');
}

// This goes further than kafka::is_secret(), which has to let pass whatever a working server may have.
bool looks_secret(std::string_view name, std::string_view value) {
  if (!kafka::secret_in_file(name).empty()) return false;
  if (name == "schema.registry.url" && words::has(value, "@"))
    return false;  // kafka::check_option() has the better hint
  for (const auto* end :
       {"user.info", "jaas.config", ".token", "api.key", "apikey", "passwd", "pwd", "connection.string"})
    if (name.ends_with(end)) return true;
  const std::string text = words::lower(value);
  for (const auto* part : {"private key-----", "sharedaccesskey=", "password=", "secret="})
    if (words::has(text, part)) return true;
  return has_login_in_address(name, value);
}

kafka::Verdict secret_on_server(std::string_view name, const JavaName* java) {
  return {
      kafka::Verdict::Kind::secret,
      words::in_quotes(name) + " seems to contain a secret, and everyone can read the options of a server",
      java
          ? "Leave it out. " + std::string(java->advice)
          : "Secrets go into the user mapping: a password into \"sasl.password\", a private key into \"ssl.key.pem\"."};
}

void understand_number(Understood& option) {
  const std::optional<std::string> number = plain_number(option.name, option.value);
  if (!number) {
    option.verdict = {
        kafka::Verdict::Kind::bad_value,
        "the value of " + words::in_quotes(option.name) + " is not understood as a number: '" + option.value + "'",
        number_hint(option.name)};
    return;
  }
  if (*number != option.value)
    option.remark = words::in_quotes(option.name) + " '" + option.value + "' is taken as " + *number;
  option.value = *number;
}

void understand_mechanism(Understood& option) {
  option.value = words::upper(words::trim(option.value));
  if (words::is_one_of(option.value,
                       {"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", "AWS_MSK_IAM", "GSSAPI"}))
    return;
  option.verdict = {kafka::Verdict::Kind::bad_value,
                    "the value of \"sasl.mechanism\" is not a mechanism that outbox knows",
                    "Use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER, AWS_MSK_IAM or GSSAPI."};
}

void understand_value(Understood& option) {
  const std::string trimmed(words::trim(option.value));
  if (option.name == "sasl.mechanism") {
    understand_mechanism(option);
  } else if (words::is_one_of(option.name, {"sasl.oauthbearer.method", "aws.credentials", "aws.region"})) {
    option.value = words::lower(trimmed);
  } else if (option.name.ends_with(".auth.credentials.source")) {
    option.value = words::upper(trimmed);
  } else if (option.name.ends_with(".pem")) {
    option.value = with_pem_lines(option.value);
  } else if (words::is_one_of(option.name, {"security.protocol", "compression.type", "compression.codec"})) {
    option.value = trimmed;
  } else if (option.name == "ssl.endpoint.identification.algorithm" && trimmed.empty()) {
    option.value = "none";
    option.remark =
        "an empty " + words::in_quotes(option.name) + " is taken as 'none': the names of brokers are not verified";
  } else if (trimmed.find_first_of("+-.0123456789") == 0 && kafka::takes_number(option.name)) {
    understand_number(option);
  } else if (trimmed != option.value &&
             words::is_one_of(option.name, {"sasl.username", "client.id", "sasl.oauthbearer.client.id"})) {
    option.remark =
        "the value of " + words::in_quotes(option.name) + " has spaces around it, which count as part of the name";
    option.warns = true;
  }
}

void understand_java(Understood& option, const JavaName& java) {
  if (java.kind == JavaName::Kind::login) {
    option.verdict = {kafka::Verdict::Kind::wrong_place,
                      words::in_quotes(option.name) + " is a property that only Java's client can use",
                      std::string(java.advice)};
    return;
  }
  option.left_out = true;
  option.warns = java.kind == JavaName::Kind::tuning;
  option.remark = words::in_quotes(option.name) + " is ignored. " + std::string(java.advice);
}

kafka::Verdict check_address(std::string_view address, const std::string& protocol) {
  const auto refuse = [](const std::string& what, const std::string& hint) {
    return kafka::Verdict{kafka::Verdict::Kind::bad_value, "an address in \"bootstrap.servers\" " + what, hint};
  };
  const std::string plain = "Write host:port, with commas between several: 'broker-1:9092,broker-2:9092'.";
  if (const std::size_t end = address.find("://"); end != std::string_view::npos) {
    const std::string scheme = words::upper(address.substr(0, end));
    if (!words::is_one_of(scheme, {"PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"}))
      return refuse(
          "begins with \"" + std::string(address.substr(0, end + 3)) + "\", but Kafka's addresses are not URLs", plain);
    if (scheme != protocol)
      return refuse("begins with \"" + scheme + "://\", but \"security.protocol\" is " + protocol,
                    "Add the option \"security.protocol\" '" + scheme + "', or set it to that.");
    address.remove_prefix(end + 3);
  }
  // librdkafka reads the port up to the first character that is no digit, so what follows a semicolon would be lost.
  if (const std::size_t at = address.find_first_of(";\"'/@#<>{}="); at != std::string_view::npos)
    return refuse(std::string("contains the character ") + address[at], plain);
  return {};
}

}  // namespace

std::string canonical_name(std::string_view typed) {
  const std::string name = words::lower(words::trim(typed));
  if (kafka::knows_option(name)) return without_alias(name);
  std::string dotted = name;
  std::ranges::replace_if(
      dotted, [](char c) { return c == '_' || c == '-'; }, '.');
  return kafka::knows_option(dotted) || find_java_name(dotted) ? without_alias(dotted) : name;
}

Understood understand_option(std::string_view name, std::string_view value, kafka::OptionOf place, bool superuser) {
  Understood option;
  option.name = canonical_name(name);
  option.value = value;
  const JavaName* java = kafka::knows_option(option.name) ? nullptr : find_java_name(option.name);
  if (java) understand_java(option, *java);
  const bool seems_secret = kafka::is_secret(option.name) ? java != nullptr : looks_secret(option.name, value);
  if (place == kafka::OptionOf::server && seems_secret && option.verdict.kind == kafka::Verdict::Kind::ok)
    option.verdict = secret_on_server(option.name, java);
  if (!java && option.verdict.kind == kafka::Verdict::Kind::ok) understand_value(option);
  if (!java && option.verdict.kind == kafka::Verdict::Kind::ok)
    option.verdict = kafka::check_option(option.name, option.value, place, superuser);
  if (option.verdict.kind == kafka::Verdict::Kind::ok) return option;

  if (const std::string_view similar = similar_name(option.name); !similar.empty() && !kafka::knows_option(option.name))
    option.verdict.hint = "Perhaps you meant " + words::in_quotes(similar) + ". " + option.verdict.hint;
  // Version 0.2 checked the option as it was typed. It knew no "aws.*", and so took them on a server with a warning.
  const kafka::Verdict::Kind as_typed = kafka::check_option(name, value, place, superuser).kind;
  option.usable = as_typed == kafka::Verdict::Kind::ok || option.left_out;
  option.restorable =
      option.usable || as_typed == kafka::Verdict::Kind::unknown ||
      (name.starts_with("aws.") && !words::has(name, "secret") && as_typed != kafka::Verdict::Kind::superuser_only);
  if (kafka::is_registry_option(option.name)) {
    // Earlier versions ignored these, so a server that has one in the wrong way goes on publishing without it.
    option.left_out = option.usable = true;
    option.restorable =
        option.verdict.kind != kafka::Verdict::Kind::superuser_only && !option.name.ends_with("key.pem");
  }
  option.value = value;
  option.remark.clear();
  return option;
}

kafka::Verdict check_addresses(const std::vector<kafka::Property>& properties) {
  std::string_view list;
  std::string protocol = "PLAINTEXT";
  for (const auto& [name, value] : properties) {
    if (name == "bootstrap.servers") list = value;
    if (name == "security.protocol") protocol = words::upper(value);
  }
  while (!list.empty()) {
    const std::size_t end = std::min(list.find_first_of(", "), list.size() - 1) + 1;
    kafka::Verdict verdict = check_address(list.substr(0, end), protocol);
    if (verdict.kind != kafka::Verdict::Kind::ok) return verdict;
    list.remove_prefix(end);
  }
  return {};
}

}  // namespace outbox::config
