#include "table/capture/send/copies.hpp"

#include "receive/call/consumed.hpp"
#include "settings.hpp"
#include "table/capture/state.hpp"
#include "write/config/foreign_server.hpp"
#include "write/config/server_options.hpp"
#include "write/log/identity.hpp"
#include "write/topic/rule.hpp"

namespace outbox::capture {

namespace {

// A dump without data has no identity, but it has the foreign server.
bool server_names_other_database(const char* name) {
  topic::load_rules();
  const char* named = topic::rule_of(name).server;
  const ForeignServer* server = GetForeignServerByName(named[0] != '\0' ? named : settings::server, true);
  const char* database = server ? pg::option_value(server->options, config::database_option) : nullptr;
  return database && strcmp(database, config::this_database()) != 0;
}

// Logical replication runs the trigger as a statement of its own for each row.
bool has_foreign_identity() {
  static LocalTransactionId asked_in = InvalidLocalTransactionId;
  static bool is_foreign = false;
  if (asked_in != pg::local_transaction_id()) is_foreign = !pg::as_owner(identity::is_adopted);
  asked_in = pg::local_transaction_id();
  return is_foreign;
}

bool are_equal(enqueue::Field field, std::optional<std::string_view> bytes) {
  if (field.null || !bytes) return field.null && !bytes;
  const bytea* value = DatumGetByteaPP(field.value);
  return *bytes == std::string_view(VARDATA_ANY(value), VARSIZE_ANY_EXHDR(value));
}

}  // namespace

bool is_copy(const Definition& definition) {
  return has_foreign_identity() || server_names_other_database(definition.topic);
}

bool is_published_by_original(const Definition& definition) {
  // Every script of pg_dump turns both off, and applications do not.
  const bool restores = !check_function_bodies && !row_security;
  if (!restores && !IsLogicalWorker()) return false;
  if (!has_foreign_identity()) return server_names_other_database(definition.topic);
  // This database has published before, and may be the only one that does, as after pg_upgrade.
  if (!restores) note_difference(definition.topic, name_of(definition.table), {"replicated_before_adoption"});
  return true;
}

void refuse_loop(const Definition& definition, const enqueue::Message& message) {
  using consume::consumed;
  if (!consumed || consumed->topic != definition.topic || !are_equal(message.key, consumed->key)) return;
  if (!consumed->is_own)
    consumed->is_own = call_state("SELECT outbox._is_own_record($1, $2)", consumed->id,
                                  are_equal(message.payload, consumed->payload))[0]
                           .boolean(1);
  if (*consumed->is_own) return;
  consume::has_refused_loop = true;
  const char* name = name_of(definition.table);
  ereport(ERROR, (errcode(ERRCODE_INVALID_RECURSION),
                  errmsg("table %s is captured to topic \"%s\", which this subscription copies into it", name,
                         definition.topic),
                  errdetail("The record is from another database. If it were published again, it would overwrite newer "
                            "rows and loop between the table and the topic."),
                  errhint("If this table is a copy, run: SELECT outbox.uncapture(%s);", quote_literal_cstr(name))));
}

}  // namespace outbox::capture
