// outbox.configure_kafka(): gets the text of a client.properties, makes or changes a foreign server and its user mapping.
#include <algorithm>

#include "base/pg/error.hpp"
#include "base/pg/text.hpp"
#include "write/config/define_server.hpp"
#include "write/config/options/pasted.hpp"
#include "write/config/options/typed.hpp"

namespace outbox::config {

namespace {

// ---- server code

struct Configured {
  char* name = nullptr;
  pg::Bytes properties{};
  ForeignServer* server = nullptr;
  Mapping mapping;
};

Configured read_configure_arguments(FunctionCallInfo fcinfo) {
  if (PG_ARGISNULL(0) || PG_ARGISNULL(1))
    ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
                    errmsg("%s must not be null", PG_ARGISNULL(0) ? "properties" : "server"),
                    errhint("Pass the content of a client.properties, and the name of a foreign server.")));
  Configured configured;
  const char* properties = text_to_cstring(PG_GETARG_TEXT_PP(0));
  configured.properties =
      pg::to_utf8(properties, static_cast<int>(strlen(properties)), "properties", "Save the file as UTF-8.");
  configured.name = pstrdup(NameStr(*PG_GETARG_NAME(1)));
  if (configured.name[0] == '\0')
    ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("server must not be empty"),
                    errhint("Leave it out for \"kafka\".")));
  configured.server = server_of_wrapper(configured.name, "outbox_kafka");
  if (configured.server) configured.mapping = mapping_of(configured.server);
  return configured;
}

// ---- C++ code

// A secret and the path of its file are one setting, and so are the two ways to get a token.
std::string setting_of(const std::string& typed_name) {
  const std::string name = canonical_name(typed_name);
  if (name == "sasl.oauthbearer.token.file") return "sasl.oauthbearer.token.endpoint.url";
  const std::string_view secret = kafka::secret_in_file(name);
  return std::string(secret.empty() ? name : secret);
}

// What `wanted` sets is dropped in whichever spelling and place it stands. `all` gets the options that this place has afterwards.
List* changes_for(kafka::OptionOf place, List* present, const std::vector<kafka::Property>& wanted,
                  std::vector<kafka::Property>& all) {
  List* changes = NIL;
  for (const kafka::Property& old : typed_options(present, place)) {
    const std::string setting = setting_of(old.first);
    if (std::ranges::any_of(wanted,
                            [&](const kafka::Property& property) { return setting_of(property.first) == setting; })) {
      changes = pg::call([&] { return append_change(changes, old.first.c_str(), nullptr); });
    } else {
      const Understood kept = understand_option(old.first, old.second, place, false);
      all.emplace_back(kept.name, kept.value);
    }
  }
  for (const kafka::Property& option : wanted) {
    if (place_of(option.first) != place) continue;
    changes = pg::call([&] { return append_change(changes, option.first.c_str(), option.second.c_str()); });
    all.push_back(option);
  }
  return changes;
}

void apply_pasted(const Configured& to, const Pasted& pasted) {
  std::vector<kafka::Property> wanted;
  for (const PastedLine& line : pasted.lines)
    for (const kafka::Property& option : line.options)
      if (std::ranges::find(wanted, option) == wanted.end()) wanted.push_back(option);
  std::vector<kafka::Property> all;
  List* of_server = changes_for(kafka::OptionOf::server, to.server ? to.server->options : NIL, wanted, all);
  List* of_mapping = changes_for(kafka::OptionOf::user_mapping, to.mapping.options, wanted, all);
  if (std::ranges::none_of(
          all, [](const auto& property) { return property.first == "bootstrap.servers" && !property.second.empty(); }))
    report_verdict(ERROR, {kafka::Verdict::Kind::bad_value, "the properties do not say where the brokers are",
                           "Add a line bootstrap.servers=host:port; some providers show it apart from the file."});
  pg::call([&] {
    write_server(to.name, "outbox_kafka", to.server != nullptr, of_server);
    if (of_mapping != NIL) write_mapping(to.name, to.mapping, of_mapping);
  });
  if (const std::string missing = missing_for_login(all); !missing.empty()) report_remark(WARNING, missing);
}

std::string outcome_of_line(const PastedLine& line) {
  std::string outcome;
  for (const kafka::OptionOf place : {kafka::OptionOf::server, kafka::OptionOf::user_mapping}) {
    std::string names;
    for (const kafka::Property& option : line.options)
      if (place_of(option.first) == place) names += (names.empty() ? "" : ", ") + option.first;
    if (names.empty()) continue;
    outcome += outcome.empty() ? "" : "; ";
    outcome += place == kafka::OptionOf::server ? "server" : "user mapping";
    if (names != line.property) outcome += ": " + names;
  }
  return outcome.empty() ? "ignored" : outcome;
}

void return_line(FunctionCallInfo fcinfo, const PastedLine& line) {
  if (line.warns) report_remark(WARNING, "line " + std::to_string(line.number) + " of the properties: " + line.note);
  const std::string outcome = outcome_of_line(line);
  pg::call([&] {
    const auto* result = reinterpret_cast<ReturnSetInfo*>(fcinfo->resultinfo);
    Datum values[] = {Int32GetDatum(line.number), CStringGetTextDatum(shown_text(line.property.c_str())),
                      CStringGetTextDatum(outcome.c_str()), CStringGetTextDatum(shown_text(line.note.c_str()))};
    bool nulls[] = {false, line.property.empty(), false, line.note.empty()};
    tuplestore_putvalues(result->setResult, result->setDesc, values, nulls);
  });
}

Datum configure_from_properties(PG_FUNCTION_ARGS) {
  const Configured to = pg::call([fcinfo] {
    pg::begin_result_set(fcinfo);
    return read_configure_arguments(fcinfo);
  });
  const bool is_superuser = pg::call([] { return superuser(); });
  const Pasted pasted = understand_pasted(std::string_view(to.properties.data, to.properties.size), is_superuser);
  if (pasted.refusal.kind != kafka::Verdict::Kind::ok) report_verdict(ERROR, pasted.refusal);
  apply_pasted(to, pasted);
  for (const PastedLine& line : pasted.lines) return_line(fcinfo, line);
  return 0;
}

// Server code.
Datum configure_kafka(PG_FUNCTION_ARGS) {
  return pg::with_context(hide_statement, nullptr,
                          [fcinfo] { return pg::boundary<configure_from_properties>(fcinfo); });
}

}  // namespace

}  // namespace outbox::config

OUTBOX_SERVER_FUNCTION(outbox_configure_kafka, outbox::config::configure_kafka);
