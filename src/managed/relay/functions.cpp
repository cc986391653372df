// outbox.add_source() and the rows of outbox.sources. Server code.
#include <libpq-fe.h>

#include <string_view>

#include "base/kafka/words.hpp"
#include "base/pg/lookup.hpp"
#include "base/shared/shared.hpp"
#include "base/shared/sources.hpp"
#include "managed/relay/definition.hpp"
#include "operate/status/rows.hpp"
#include "write/config/define_server.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::relay {

namespace {

constexpr const char* conninfo_hint =
    "Pass 'host=... dbname=... user=... password=...', or 'postgresql://user:password@host/database' with special "
    "characters percent-encoded.";

char* checked_name(FunctionCallInfo fcinfo) {
  if (PG_ARGISNULL(0))
    ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("name must not be null"),
                    errdetail("Views, metrics and alerts show a source by its name."), errhint("Pass a short name.")));
  char* name = text_to_cstring(PG_GETARG_TEXT_PP(0));
  const std::string_view view = name;
  // The name is not quoted here: somebody who has swapped the arguments has a password in it.
  if (view.empty() || view.size() >= NAMEDATALEN || !std::all_of(view.begin(), view.end(), enqueue::legal_in_topic))
    ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("illegal name of a source"),
                    errdetail("A name has 1 to 63 of the characters a-z, A-Z, 0-9, \".\", \"_\" and \"-\"."),
                    errhint("The name is the first argument, and the conninfo the second.")));
  return name;
}

// The text may come from a file, with a byte order mark and a line end.
std::string_view bare_conninfo(const char* typed) {
  std::string_view text = pg::to_utf8(typed, static_cast<int>(strlen(typed)), "conninfo", conninfo_hint).data;
  if (text.starts_with("\xEF\xBB\xBF")) text.remove_prefix(3);
  text.remove_prefix(std::min(text.find_first_not_of(" \t\r\n"), text.size()));
  text.remove_suffix(text.size() - (text.find_last_not_of(" \t\r\n") + 1));
  if (text.starts_with("jdbc:")) text.remove_prefix(strlen("jdbc:"));
  return text;
}

// The part of a URI from its first "/" on, if a password may have begun before that. Otherwise the result is empty.
std::string_view after_address(std::string_view conninfo) {
  if (!conninfo.starts_with("postgres://") && !conninfo.starts_with("postgresql://")) return {};
  conninfo.remove_prefix(conninfo.find("//") + 2);
  const std::size_t slash = std::min(conninfo.find('/'), conninfo.size());
  return conninfo.find(':') < slash ? conninfo.substr(slash) : std::string_view();
}

// Most of libpq's errors quote a part of the string, which may be the password.
PQconninfoOption* parse_conninfo(std::string_view text) {
  char* error = nullptr;
  PQconninfoOption* options = text.empty() ? nullptr : PQconninfoParse(pnstrdup(text.data(), text.size()), &error);
  if (options) return options;
  const char* said = pchomp(error ? error : "");
  PQfreemem(error);
  const bool may_be_password = kafka::words::has(after_address(text), "@");
  const bool names_option = (std::string_view(said).starts_with("invalid URI query parameter") && !may_be_password) ||
                            (std::string_view(said).starts_with("invalid connection option") && !strchr(said, ':'));
  ereport(ERROR, (errcode(ERRCODE_SYNTAX_ERROR), errmsg("invalid connection string"),
                  errdetail("libpq says: %s.", names_option ? config::shown_text(said) : "it cannot be parsed"),
                  errhint("%s", conninfo_hint)));
  pg_unreachable();
}

// libpq ends the password of a URI at its first "@" or "/", and takes the rest for host, port or database, which everybody can read.
void refuse_address(const char* keyword) {
  ereport(ERROR, (errcode(ERRCODE_SYNTAX_ERROR), errmsg("conninfo has no valid %s", keyword),
                  errdetail("In a URI, \"@\" in a password or a database is written as %%40, and \"/\" as %%2F."),
                  errhint("%s", conninfo_hint)));
}

void check_public_option(const PQconninfoOption& option) {
  const std::string_view keyword = option.keyword;
  const std::string_view value = option.val;
  if ((keyword == "host" && value.find('@', 1) != std::string_view::npos) ||
      (keyword == "port" && value.find_first_not_of("0123456789, ") != std::string_view::npos))
    refuse_address(option.keyword);
  // Other drivers separate their options by ";", which libpq takes for a part of the value.
  if (keyword != "options" && strcasestr(option.val, "password="))
    ereport(ERROR,
            (errcode(ERRCODE_SYNTAX_ERROR), errmsg("conninfo has a password in its %s", option.keyword),
             errdetail("Options are separated by spaces. In a URI, they follow a \"?\" and are separated by \"&\"."),
             errhint("%s", conninfo_hint)));
}

// In user:123/rest@host and user:a@b/rest@host, libpq finds a valid address, and the rest of the password becomes the database.
void check_path(std::string_view conninfo) {
  const std::string_view rest = after_address(conninfo);
  if (kafka::words::has(rest.substr(0, rest.find('?')), "@")) refuse_address("dbname");
}

List* drop_conninfo(List* options) {
  List* changes = NIL;
  for (int i = 0; i < list_length(options); i++) {
    const char* name = static_cast<DefElem*>(list_nth(options, i))->defname;
    if (strcmp(name, identity_option) != 0) changes = config::append_change(changes, name, nullptr);
  }
  return changes;
}

void write_conninfo(char* name, const ForeignServer* server, std::string_view conninfo) {
  const config::Mapping mapping = server ? config::mapping_of(server) : config::Mapping{};
  List* of_server = drop_conninfo(server ? server->options : NIL);
  List* of_mapping = drop_conninfo(mapping.options);
  PQconninfoOption* parsed = parse_conninfo(conninfo);
  PG_TRY();
  {
    for (const PQconninfoOption* option = parsed; option->keyword; option++) {
      if (!option->val) continue;
      const bool is_secret = strchr(option->dispchar, '*') || std::string_view(option->keyword).starts_with("scram_");
      if (!is_secret) check_public_option(*option);
      List*& changes = is_secret ? of_mapping : of_server;
      changes = config::append_change(changes, option->keyword, option->val);
    }
    check_path(conninfo);
  }
  PG_FINALLY();
  { PQconninfoFree(parsed); }
  PG_END_TRY();
  config::write_server(name, "outbox_source", server != nullptr, of_server);
  if (of_mapping != NIL) config::write_mapping(name, mapping, of_mapping);
}

// An empty one removes it. It is not quoted, since it may be a misplaced conninfo.
void write_identity(char* name, std::string_view typed) {
  const std::string_view identity = kafka::words::trim(typed);
  if (identity.size() > 200 || !std::all_of(identity.begin(), identity.end(), enqueue::legal_in_topic))
    ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("illegal identity of source \"%s\"", name),
                    errdetail("An identity has up to 200 of the characters a-z, A-Z, 0-9, \".\", \"_\" and \"-\"."),
                    errhint("Pass a name that only the relays of this database get, such as shop-production.")));
  List* changes = NIL;
  if (pg::option_value(GetForeignServerByName(name, false)->options, identity_option))
    changes = config::append_change(changes, identity_option, nullptr);
  if (!identity.empty())
    changes = config::append_change(changes, identity_option, pnstrdup(identity.data(), identity.size()));
  if (changes != NIL) config::write_server(name, "outbox_source", true, changes);
}

// `visit` gets a copy of each entry that is in use, and runs without the lock.
template <class Visit>
void for_each_source(Visit visit) {
  for (int i = 0; shared::get() && i < shared::max_sources; i++) {
    LWLockAcquire(shared::get()->lock, LW_SHARED);
    const shared::Source source = shared::sources()[i];
    LWLockRelease(shared::get()->lock);
    if (OidIsValid(source.database)) visit(source);
  }
}

void require_room(const char* name) {
  int64 others = pg::sql("SELECT count(*) FROM outbox._source s WHERE s.name <> $1", name)[0].int8(1);
  for_each_source([&](const shared::Source& source) { others += source.database != MyDatabaseId ? 1 : 0; });
  if (others >= shared::max_sources)
    ereport(ERROR,
            (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED), errmsg("cannot add source \"%s\"", name),
             errdetail("A server fetches from at most %d sources, in all of its databases.", shared::max_sources),
             errhint("Add it to a further relay, or call outbox.drop_source() for another one.")));
}

Datum add_source_hidden(FunctionCallInfo fcinfo) {
  // libpq reads the server's files and may log in as the server's user.
  if (!superuser())
    ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE), errmsg("permission denied to add a source"),
                    errdetail("The relay connects with the rights of the server's user."),
                    errhint("Call it as a superuser.")));
  PreventCommandIfReadOnly("outbox.add_source()");
  char* name = checked_name(fcinfo);
  const ForeignServer* server = config::server_of_wrapper(name, "outbox_source");
  if (!server && PG_ARGISNULL(1))
    ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
                    errmsg("conninfo of the new source \"%s\" must not be null", name),
                    errdetail("Only a source that exists can keep its conninfo."), errhint("%s", conninfo_hint)));
  if (!server) require_room(name);
  if (!PG_ARGISNULL(1)) write_conninfo(name, server, bare_conninfo(text_to_cstring(PG_GETARG_TEXT_PP(1))));
  // The SQL of the last release lacks this argument.
  if (PG_NARGS() > 2 && !PG_ARGISNULL(2)) write_identity(name, text_to_cstring(PG_GETARG_TEXT_PP(2)));
  pg::sql("SELECT outbox._note_source($1)", static_cast<const char*>(name));
  PG_RETURN_VOID();
}

Datum add_source(PG_FUNCTION_ARGS) {
  return pg::with_context(config::hide_statement, nullptr, [fcinfo] { return add_source_hidden(fcinfo); });
}

Datum source_states(PG_FUNCTION_ARGS) {
  constexpr const char* states[] = {"connecting",  "running",      "waiting",
                                    "backing_off", "unconfigured", "awaiting_adoption"};
  constexpr const char* stale_reason = "the relay process is frozen or waits for a lock: see it in pg_stat_activity";
  pg::begin_result_set(fcinfo);
  for_each_source([&](const shared::Source& source) {
    if (source.database != MyDatabaseId) return;
    const shared::SourceStatus& status = source.status;
    const auto or_null = [](const char* text) { return text[0] ? text : nullptr; };
    const bool is_stale = status.is_stale();
    const bool is_counted = status.backlog.fresh_until >= GetCurrentTimestamp();
    const shared::SourceBacklog backlog = is_counted ? status.backlog : shared::SourceBacklog{};
    operate::add_row(
        fcinfo,
        {or_null(source.name), is_stale ? "not_running" : states[static_cast<int>(status.state)],
         or_null(name_of(is_stale ? Code::long_call : status.code)), is_stale ? stale_reason : or_null(status.reason),
         operate::time_or_null(is_stale ? status.fresh_until : status.since), status.pending,
         operate::time_or_null(status.oldest), pg::Value(FLOAT8OID, Float8GetDatum(status.rate)), status.fetched,
         pg::Value(INT8OID, Int64GetDatum(backlog.waiting), !is_counted), operate::time_or_null(backlog.waiting_since),
         operate::time_or_null(backlog.stalled_since)});
  });
  PG_RETURN_NULL();
}

Datum is_behind(PG_FUNCTION_ARGS) {
  const std::string_view name = text_to_cstring(PG_GETARG_TEXT_PP(0));
  bool found = false;
  for_each_source([&](const shared::Source& source) {
    found |= source.database == MyDatabaseId && name == source.name && source.status.is_behind;
  });
  PG_RETURN_BOOL(found);
}

}  // namespace
}  // namespace outbox::relay

OUTBOX_SERVER_FUNCTION(outbox_add_source, outbox::relay::add_source);
OUTBOX_SERVER_FUNCTION(outbox_source_states, outbox::relay::source_states);
OUTBOX_SERVER_FUNCTION(outbox_is_behind, outbox::relay::is_behind);
