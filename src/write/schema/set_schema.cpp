// The part of outbox.set_schema() that checks the schema and talks to the registry. C++ code.
#include "base/pg/error.hpp"
#include "base/pg/sql.hpp"
#include "base/pg/text.hpp"
#include "write/schema/asking.hpp"
#include "write/schema/catalog.hpp"
#include "write/schema/registry/kind.hpp"

namespace outbox::schema {

namespace {

enum Argument : std::uint8_t {
  topic_arg,
  part_arg,
  subject_arg,
  schema_arg,
  type_arg,
  message_arg,
  kind_arg,
  is_migration_arg
};

std::unique_ptr<const Codec> codec_of(const RegisteredSchema& schema) {
  std::vector<std::string_view> texts{schema.text};
  texts.insert(texts.end(), schema.referenced.begin(), schema.referenced.end());
  return make_codec(schema.type, texts);
}

// Returns the full name of the record or message, which may be empty.
std::string check(const RegisteredSchema& schema, const std::string& message) {
  if (!message.empty() && schema.type != "PROTOBUF")
    refuse_schema(ERRCODE_INVALID_PARAMETER_VALUE, "only a Protobuf schema has messages",
                  "The kind of the schema is " + schema.type + ".", "Leave out \"message\".");
  try {
    return codec_of(schema)->check(message);
  } catch (const json::Error& error) {
    if (error.kind == json::Error::Kind::unsupported)
      refuse_schema(sqlstate_of(error.kind), "this build of outbox cannot use the schema", error.what(),
                    needs_another_build);
    refuse_schema(
        sqlstate_of(error.kind),
        schema.type == "AVRO" ? "the schema is not a valid Avro schema" : "the schema cannot be used", error.what(),
        schema.type == "PROTOBUF"
            ? "Correct the .proto text. One with imports of your own is registered by other means first."
            : "An Avro schema is JSON, as '\"long\"' is; \"kind\" names another kind. A schema that has references is "
              "registered by other means, and taken with outbox.set_schema(topic).");
  }
}

// The Protobuf message that the topic has now, or an empty string. For a type, the first of its file counts too.
std::string earlier_message(const char* topic, const char* part, const char* type) {
  return std::string(pg::call([=] {
    const pg::Result found = pg::sql(
        "SELECT coalesce(t.message, CASE WHEN $3 <> '' THEN "
        "outbox.schema_name(decode('00', 'hex') || int4send(id) || decode('00', 'hex')) END) "
        "FROM outbox._topic_schema t JOIN outbox._schema s USING (id) "
        "WHERE (t.topic, t.part, t.type, s.type) = ($1, $2, $3, 'PROTOBUF')",
        topic, part, type);
    return found.count == 0 ? std::string_view() : found[0].bytes(1);
  }));
}

struct Binding {
  std::string message;  // empty: the first of the file
  std::string doubt;    // why the first may be the wrong one
};

Binding binding_for(const RegisteredSchema& schema, const std::string& type, const std::string& named,
                    const std::string& earlier) {
  if (schema.type != "PROTOBUF" || !named.empty()) return {named, ""};
  if (!type.empty() && !earlier.empty()) return {earlier, ""};
  const std::string first = check(schema, "");
  if (type.empty())
    return {"", earlier.empty() || earlier == first ? "" : "Until now the message was " + earlier + "."};
  const auto codec = codec_of(schema);
  const auto has = [&](auto find, std::string_view what) {
    try {
      return !std::invoke(find, *codec, what).empty();
    } catch (const json::Error&) {
      return false;
    }
  };
  for (const std::string& name : {type, first.substr(0, first.rfind('.') + 1) + type})
    if (has(&Codec::check, name)) return {name, ""};
  // These are the message indexes of the second message, and of one that is nested in the first.
  const bool has_several = has(&Codec::name, "\2\2") || has(&Codec::name, {"\4\0\0", 3});
  return {"", has_several ? "The file has several messages, and none is named like the type." : ""};
}

// Server code.
void use(const char* topic, const char* part, const char* subject, int32 id, const char* type, const Binding& bound,
         const char* name) {
  pg::sql("SELECT outbox._use_schema($1, $2, $3, $4, $5, nullif($6, ''))", topic, part, in_database_encoding(subject),
          id, type, bound.message.c_str());
  if (!bound.doubt.empty())
    ereport(WARNING,
            (errmsg("topic \"%s\" gets the first message of the file, %s", topic, name),
             errdetail("%s", bound.doubt.c_str()), errhint("Name the message with the argument \"message\".")));
}

// `given` has no id, and an empty `type` if the subject's latest schema is wanted.
RegisteredSchema fetch(const Registry& registry, const std::string& subject, const RegisteredSchema& given,
                       std::optional<bool> is_migration) {
  // A migration holds the lock of its table.
  const auto limit = is_migration == true ? std::optional(std::chrono::milliseconds(2000)) : std::nullopt;
  // Always by its id, so that the text is the one that a subscription would store.
  const Answer answer = ask(
      [&](const std::atomic<bool>& stopped) {
        const RegisteredSchema named = given.type.empty() ? registry.latest(subject, stopped)
                                                          : registry.add(subject, given.text, given.type, stopped);
        RegisteredSchema found = registry.by_id(named.id, subject, stopped);
        found.has_write_rules = found.has_write_rules || named.has_write_rules;
        return found;
      },
      limit);
  const auto* failure = std::get_if<RegistryFailure>(&answer);
  // The caller for a derived schema must tell an incompatible one from the other refusals.
  if (failure && is_migration.has_value() && failure->status == 409)
    refuse_schema(ERRCODE_CHECK_VIOLATION, "the schema is incompatible", failure->what(), "Change the migration.");
  if (failure) refuse_failure(*failure);
  const auto& found = std::get<RegisteredSchema>(answer);
  if (found.has_write_rules)
    refuse_schema(
        ERRCODE_FEATURE_NOT_SUPPORTED, "the schema has rules that outbox does not run",
        "Schema " + std::to_string(found.id) +
            " has write or encoding rules. Without them a field that is to be encrypted would be sent in clear.",
        "Serialize the payload in the application and enqueue it as bytea, or use a schema without such rules.");
  return found;
}

std::string to_utf8(const char* text) {
  const pg::Bytes bytes =
      pg::call([text] { return pg::to_utf8(text, static_cast<int>(strlen(text)), "schema", "Use UTF-8."); });
  return {bytes.data, static_cast<std::size_t>(bytes.size)};
}

Datum ask_registry(PG_FUNCTION_ARGS) {
  const auto argument = [fcinfo](int n) {
    return pg::call([=]() -> const char* { return PG_ARGISNULL(n) ? "" : text_to_cstring(PG_GETARG_TEXT_PP(n)); });
  };
  const auto utf8 = [&](int n) { return to_utf8(argument(n)); };
  const char* topic = argument(topic_arg);
  const char* part = argument(part_arg);
  const char* header = argument(type_arg);
  const Registry registry = registry_of(topic);
  const std::string earlier = earlier_message(topic, part, header);
  const std::string type = utf8(type_arg);
  const std::string message = utf8(message_arg);
  const std::string kind = utf8(kind_arg);
  RegisteredSchema given;
  given.text = utf8(schema_arg);
  if (!PG_ARGISNULL(schema_arg)) given.type = kind.empty() ? kind_of(given.text) : kind;
  // The registry forgets nothing, so it does not get a schema that could not be used here.
  const std::string name =
      given.type.empty() ? message : check(given, binding_for(given, type, message, earlier).message);
  std::string subject = utf8(subject_arg);
  if (subject.empty()) subject = utf8(topic_arg) + "-" + (type.empty() ? utf8(part_arg) : name.empty() ? type : name);
  const bool is_derived = !PG_ARGISNULL(is_migration_arg);
  const RegisteredSchema found =
      fetch(registry, subject, given, is_derived ? std::optional(PG_GETARG_BOOL(is_migration_arg)) : std::nullopt);
  if (!kind.empty() && found.type != kind)
    refuse_schema(ERRCODE_INVALID_PARAMETER_VALUE, "the schema of the subject is of another kind",
                  "It is " + found.type + ".", "Leave out \"kind\".");
  const Binding bound = binding_for(found, type, message, earlier);
  const std::string taken = check(found, bound.message);
  store(found, registry.url(), topic, (std::string(part) + header).c_str());
  pg::call([&] { use(topic, part, subject.c_str(), found.id, header, bound, taken.c_str()); });
  PG_RETURN_INT32(found.id);
}

// For a schema that another relay has saved.
Datum check_stored_schema(PG_FUNCTION_ARGS) {
  const auto argument = [fcinfo](int n) { return pg::call([=] { return text_to_cstring(PG_GETARG_TEXT_PP(n)); }); };
  const pg::Result parts = pg::call([fcinfo] {
    return pg::sql(
        "SELECT s.type, t.text FROM outbox._schema s, unnest(array_prepend(s.schema, s.referenced)) WITH ORDINALITY t "
        "(text, n) "
        "WHERE s.id = $1 ORDER BY t.n",
        PG_GETARG_INT32(1));
  });
  const auto bytes = [&parts](uint64 row, int column) { return pg::call([&] { return parts[row].bytes(column); }); };
  RegisteredSchema stored;
  stored.type = bytes(0, 1);
  stored.text = bytes(0, 2);
  for (uint64 row = 1; row < parts.count; row++) stored.referenced.emplace_back(bytes(row, 2));
  check(stored, to_utf8(argument(2)));
  const std::string url = registry_of(argument(0)).url();
  return pg::call([&url] { return CStringGetTextDatum(url.c_str()); });
}

}  // namespace
}  // namespace outbox::schema

OUTBOX_FUNCTION(outbox_ask_registry, outbox::schema::ask_registry);
OUTBOX_FUNCTION(outbox_check_stored_schema, outbox::schema::check_stored_schema);
