#include "write/config/server_options.hpp"

#include "base/kafka/library.hpp"
#include "base/pg/error.hpp"
#include "base/pg/text.hpp"
#include "write/config/options/typed.hpp"

namespace outbox::config {

namespace {

int sqlstate_of(kafka::Verdict::Kind kind) {
  switch (kind) {
    case kafka::Verdict::Kind::bad_value:
      return ERRCODE_FDW_INVALID_ATTRIBUTE_VALUE;
    case kafka::Verdict::Kind::superuser_only:
      return ERRCODE_INSUFFICIENT_PRIVILEGE;
    case kafka::Verdict::Kind::secret:
    case kafka::Verdict::Kind::wrong_place:
    case kafka::Verdict::Kind::guarantee:
      return ERRCODE_FDW_INVALID_OPTION_NAME;
    default:
      return ERRCODE_FDW_OPTION_NAME_NOT_FOUND;
  }
}

// pg_dump's scripts turn check_function_bodies off, which is how PostgreSQL's own validators recognise a restore.
int level_of_objection(bool restorable) {
  return restorable && (!check_function_bodies || IsBinaryUpgrade) ? WARNING : ERROR;
}

void tell_about_option(const std::string& typed_name, const Understood& option) {
  if (option.verdict.kind == kafka::Verdict::Kind::unknown) {
    kafka::Verdict verdict = option.verdict;
    verdict.hint += " To remove it: ALTER ... OPTIONS (DROP \"" + typed_name + "\").";
    report_verdict(WARNING, verdict);
  } else if (option.verdict.kind != kafka::Verdict::Kind::ok) {
    report_verdict(level_of_objection(option.restorable), option.verdict);
  }
  if (!option.remark.empty()) report_remark(option.warns ? WARNING : NOTICE, option.remark);
  if (const auto warning = kafka::option_warning(option.name, option.value)) report_remark(WARNING, *warning);
}

void validate_options(List* options, kafka::OptionOf place) {
  const bool is_superuser = pg::call([] { return superuser(); });
  std::vector<kafka::Property> understood;
  for (const auto& [name, value] : typed_options(options, place)) {
    const Understood option = understand_option(name, value, place, is_superuser);
    tell_about_option(name, option);
    for (const kafka::Property& earlier : understood)
      if (earlier.first == option.name && earlier.second != option.value)
        report_remark(WARNING, '"' + option.name + "\" is set twice, in two spellings; the later one counts");
    understood.emplace_back(option.name, option.value);
  }
  const kafka::Verdict verdict = check_addresses(understood);
  if (verdict.kind != kafka::Verdict::Kind::ok) report_verdict(level_of_objection(true), verdict);
}

Datum kafka_options(PG_FUNCTION_ARGS) {
  List* options = pg::call([fcinfo] {
    if (array_contains_nulls(PG_GETARG_ARRAYTYPE_P(0)))
      ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("options must not be null"),
                      errhint("Name properties of librdkafka, as in OPTIONS (\"bootstrap.servers\" 'host:9092').")));
    return untransformRelOptions(PG_GETARG_DATUM(0));
  });
  const Oid catalog = PG_GETARG_OID(1);
  if (catalog == ForeignServerRelationId || catalog == UserMappingRelationId)
    validate_options(options,
                     catalog == ForeignServerRelationId ? kafka::OptionOf::server : kafka::OptionOf::user_mapping);
  else if (options != NIL)
    pg::call([] {
      ereport(ERROR,
              (errcode(ERRCODE_FDW_INVALID_OPTION_NAME), errmsg("the foreign data wrapper outbox_kafka has no options"),
               errhint("Options belong to the server or the user mapping.")));
    });
  PG_RETURN_VOID();
}

}  // namespace

std::vector<kafka::Property> typed_options(List* options, kafka::OptionOf place) {
  std::vector<kafka::Property> typed;
  for (int i = 0; i < list_length(options); i++) {
    auto* element = static_cast<DefElem*>(list_nth(options, i));
    const pg::Bytes utf8 = pg::call([element] {
      const char* value = defGetString(element);  // an error where there is none
      return pg::to_utf8(value, static_cast<int>(strlen(value)), "option value");
    });
    if (place != kafka::OptionOf::server || strcmp(element->defname, database_option) != 0)
      typed.emplace_back(element->defname, std::string(utf8.data, utf8.size));
  }
  return typed;
}

// The names of options are not converted, so a text with one may be in the database's encoding already.
const char* shown_text(const char* utf8) {
  const int size = static_cast<int>(strlen(utf8));
  if (const text* converted = pg::from_utf8(utf8, size)) return text_to_cstring(converted);
  return pg_verifymbstr(utf8, size, true) ? utf8 : "(a text with characters that this database does not have)";
}

void report_verdict(int level, const kafka::Verdict& verdict) {
  pg::call([&] {
    const char* message = shown_text(verdict.message.c_str());
    const char* hint = shown_text(verdict.hint.c_str());
    ereport(level, (errcode(sqlstate_of(verdict.kind)), errmsg("%s", message), hint[0] ? errhint("%s", hint) : 0,
                    errhidestmt(true)));
  });
}

void report_remark(int level, const std::string& remark) {
  pg::call([&] {
    const char* message = shown_text(remark.c_str());
    ereport(level, (errmsg("%s", message), errhidestmt(true)));
  });
}

bool uses_wrapper(const ForeignServer* server, const char* name) {
  return strcmp(GetForeignDataWrapper(server->fdwid)->fdwname, name) == 0;
}

Mapping mapping_of(const ForeignServer* server) {
  for (const Oid user : {server->owner, InvalidOid}) {
    HeapTuple tuple =
        SearchSysCache2(USERMAPPINGUSERSERVER, ObjectIdGetDatum(user), ObjectIdGetDatum(server->serverid));
    if (!HeapTupleIsValid(tuple)) continue;
    bool null;
    const Datum options = SysCacheGetAttr(USERMAPPINGUSERSERVER, tuple, Anum_pg_user_mapping_umoptions, &null);
    List* list = null ? NIL : untransformRelOptions(options);
    ReleaseSysCache(tuple);
    return {true, user == InvalidOid, list};
  }
  return {};
}

}  // namespace outbox::config

OUTBOX_FUNCTION_FOR_ANY_SQL(outbox_kafka_options, outbox::config::kafka_options);
