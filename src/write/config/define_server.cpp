#include "write/config/define_server.hpp"

#include "base/pg/text.hpp"

namespace outbox::config {

namespace {

void run_utility(void* statement) {
  PlannedStmt* planned = makeNode(PlannedStmt);
  planned->commandType = CMD_UTILITY;
  planned->utilityStmt = static_cast<Node*>(statement);
  planned->stmt_location = -1;
  ProcessUtility(planned, "outbox", false, PROCESS_UTILITY_QUERY, nullptr, nullptr, None_Receiver, nullptr);
  CommandCounterIncrement();
}

}  // namespace

void hide_statement(void* /*nothing*/) { errhidestmt(true); }

ForeignServer* server_of_wrapper(const char* name, const char* wrapper) {
  ForeignServer* server = GetForeignServerByName(name, true);
  if (server && !uses_wrapper(server, wrapper))
    ereport(ERROR, (errcode(ERRCODE_WRONG_OBJECT_TYPE),
                    errmsg("foreign server \"%s\" does not use the foreign data wrapper %s", name, wrapper),
                    errhint("Choose another name.")));
  return server;
}

void write_server(char* name, const char* wrapper, bool exists, List* changes) {
  if (exists) {
    AlterForeignServerStmt* alter = makeNode(AlterForeignServerStmt);
    alter->servername = name;
    alter->options = changes;
    run_utility(alter);
    return;
  }
  CreateForeignServerStmt* create = makeNode(CreateForeignServerStmt);
  create->servername = name;
  create->fdwname = pstrdup(wrapper);
  create->options = changes;
  run_utility(create);
}

void write_mapping(char* server, const Mapping& mapping, List* changes) {
  RoleSpec* user = makeNode(RoleSpec);
  user->roletype = mapping.is_public ? ROLESPEC_PUBLIC : ROLESPEC_CSTRING;
  user->rolename = mapping.is_public ? nullptr : GetUserNameFromId(GetForeignServerByName(server, false)->owner, false);
  user->location = -1;
  if (mapping.exists) {
    AlterUserMappingStmt* alter = makeNode(AlterUserMappingStmt);
    alter->user = user;
    alter->servername = server;
    alter->options = changes;
    run_utility(alter);
    return;
  }
  CreateUserMappingStmt* create = makeNode(CreateUserMappingStmt);
  create->user = user;
  create->servername = server;
  create->options = changes;
  run_utility(create);
}

List* append_change(List* changes, const char* name, const char* value) {
  const text* converted = value ? pg::from_utf8(value, static_cast<int>(strlen(value))) : nullptr;
  if (value && !converted)
    ereport(ERROR, (errcode(ERRCODE_UNTRANSLATABLE_CHARACTER),
                    errmsg("the value of \"%s\" has a character that this database does not have", name)));
  auto* argument = value ? reinterpret_cast<Node*>(makeString(text_to_cstring(converted))) : nullptr;
  return lappend(changes,
                 makeDefElemExtended(nullptr, pstrdup(name), argument, value ? DEFELEM_ADD : DEFELEM_DROP, -1));
}

}  // namespace outbox::config
