// Gets a subject or an id, asks the REST API of a Schema Registry, hands on the schema with all that it refers to.
#include "write/schema/registry/client.hpp"

#include <limits>
#include <set>

#include "base/kafka/login/text.hpp"
#include "base/kafka/words.hpp"
#include "write/schema/registry/login.hpp"
#include "write/schema/registry/request.hpp"

namespace outbox::schema {

namespace {

namespace words = kafka::words;
using kafka::Property;

[[noreturn]] void throw_lacking(const std::string& member) {
  throw RegistryFailure(0, "the answer of the Schema Registry has no valid " + words::in_quotes(member));
}

std::string text_member(const RegistryJson& json, const std::string& name) {
  if (!json.contains(name) || !json[name].is_string()) throw_lacking(name);
  return json[name].get<std::string>();
}

std::int32_t number_member(const RegistryJson& json, const std::string& name, std::int32_t least) {
  if (!json.contains(name) || !json[name].is_number_integer()) throw_lacking(name);
  const auto number = json[name].get<double>();
  if (number < least || number > std::numeric_limits<std::int32_t>::max()) throw_lacking(name);
  return static_cast<std::int32_t>(number);
}

std::string versions_path(const std::string& subject) {
  return "/subjects/" + kafka::percent_encoded(subject) + "/versions";
}

// A subject of another context than the default one has the form ":.context:name".
std::string in_context_of(const std::string& parent, const std::string& subject) {
  if (!parent.starts_with(":.") || subject.starts_with(":.")) return subject;
  return parent.substr(0, parent.find(':', 1)) + ':' + subject;
}

// One walk through the references of a schema, depth first, so that each text comes behind those that it needs.
struct ReferenceWalk {
  static constexpr std::size_t most = 100;

  const std::vector<Property>& options;
  const std::atomic<bool>& stopped;
  bool with_names = false;
  std::set<std::string> begun{};
  std::set<std::string> finished{};
  std::vector<std::string> texts{};

  // NOLINTNEXTLINE(misc-no-recursion): `most` limits the depth.
  void follow(const RegistryJson& schema, const std::string& parent) {
    if (!schema.contains("references") || schema["references"].is_null()) return;
    if (!schema["references"].is_array()) throw_lacking("references");
    for (const RegistryJson& reference : schema["references"]) {
      // The version -1 stands for the latest.
      const std::int32_t version = number_member(reference, "version", -1);
      const std::string subject = in_context_of(parent, text_member(reference, "subject"));
      // A version that was soft-deleted still serves the schemas that refer to it.
      const std::string path =
          versions_path(subject) + '/' + (version < 0 ? "latest" : std::to_string(version) + "?deleted=true");
      const std::string name = with_names ? text_member(reference, "name") + '\0' : "";
      if (finished.contains(name + path)) continue;
      if (!begun.insert(name + path).second) throw RegistryFailure(0, "the references of the schema form a cycle");
      if (begun.size() > most) throw RegistryFailure(0, "the schema refers to more than 100 others");
      const RegistryJson other = ask_registry(options, {path}, stopped);
      follow(other, subject);
      texts.push_back(name + text_member(other, "schema"));
      finished.insert(name + path);
    }
  }
};

// Migration rules, and those of the mode READ, concern only consumers.
bool has_write_rules(const RegistryJson& answer) {
  for (const char* list : {"domainRules", "encodingRules"}) {
    if (!answer.contains("ruleSet") || !answer["ruleSet"].contains(list)) continue;
    for (const RegistryJson& rule : answer["ruleSet"][list])
      if (!(rule.contains("disabled") && rule["disabled"] == true) &&
          !(rule.contains("mode") && rule["mode"] == "READ"))
        return true;
  }
  return false;
}

RegisteredSchema schema_in_answer(const RegistryJson& answer, std::int32_t id, const std::string& subject,
                                  ReferenceWalk walk) {
  // A registry leaves the type out for Avro.
  const bool has_type = answer.contains("schemaType") && !answer["schemaType"].is_null();
  RegisteredSchema schema{id, has_type ? text_member(answer, "schemaType") : "AVRO", text_member(answer, "schema"), {}};
  if (!words::is_one_of(schema.type, {"AVRO", "JSON", "PROTOBUF"})) throw_lacking("schemaType");
  schema.has_write_rules = has_write_rules(answer);
  walk.with_names = schema.type == "PROTOBUF";
  // The registry also looks for an id under the subject's name in other contexts, and then says where it has found it.
  const bool names_subject = answer.contains("subject") && answer["subject"].is_string();
  if (schema.type != "JSON")
    walk.follow(answer, in_context_of(subject, names_subject ? text_member(answer, "subject") : subject));
  schema.referenced = std::move(walk.texts);
  return schema;
}

}  // namespace

std::string Registry::url() const { return std::string(words::trim(registry_option(options_, "schema.registry.url"))); }

RegisteredSchema Registry::add(const std::string& subject, const std::string& text, const std::string& kind,
                               const std::atomic<bool>& stopped) const {
  RegistryJson request = {{"schema", text}};
  if (kind != "AVRO") request["schemaType"] = kind;
  std::string body;
  try {
    body = request.dump();
  } catch (const RegistryJson::type_error&) {
    throw RegistryFailure(0, "the schema is not valid UTF-8");
  }
  added_id_ = number_member(ask_registry(options_, {versions_path(subject), body}, stopped), "id", 1);
  return {added_id_, kind, text, {}};
}

RegisteredSchema Registry::latest(const std::string& subject, const std::atomic<bool>& stopped) const {
  const RegistryJson answer = ask_registry(options_, {versions_path(subject) + "/latest"}, stopped);
  return schema_in_answer(answer, number_member(answer, "id", 1), subject, {options_, stopped});
}

RegisteredSchema Registry::by_id(std::int32_t id, const std::string& subject, const std::atomic<bool>& stopped) const {
  if (id <= 0) throw RegistryFailure(0, "no schema has the id " + std::to_string(id));
  const std::string path = "/schemas/ids/" + std::to_string(id);
  const std::string query = subject.empty() ? "" : "?subject=" + kafka::percent_encoded(subject);
  RegistryJson answer;
  try {
    answer = ask_registry(options_, {.path = path + query, .must_exist = id == added_id_}, stopped);
  } catch (const RegistryFailure& failure) {
    // A subscription only guesses the subject, and a registry may forbid that one, or look only there, while it serves the id.
    const bool may_be_of_subject = failure.status == 403 || (failure.status == 404 && id != added_id_);
    if (!may_be_of_subject || subject.empty() || subject.starts_with(":.")) throw;
    answer = ask_registry(options_, {path}, stopped);
  }
  return schema_in_answer(answer, id, subject, {options_, stopped});
}

}  // namespace outbox::schema
