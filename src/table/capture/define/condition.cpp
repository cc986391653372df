#include "table/capture/define/condition.hpp"

#include "base/pg/error.hpp"
#include "base/pg/role.hpp"
#include "table/capture/define/triggers.hpp"

namespace outbox::capture {

namespace {

// The position of an error would be one in the statement around the condition.
void name_condition(void* typed) {
  errposition(0);
  errcontext("condition \"%s\"", static_cast<const char*>(typed));
}

// In this statement nothing can follow the expression.
Node* raw_expression(const char* typed) {
  const bool has_where = pg_strncasecmp(typed, "where", 5) == 0 && (scanner_isspace(typed[5]) || typed[5] == '(');
  List* statements =
      raw_parser(psprintf("CREATE INDEX ON t (c) %s %s", has_where ? "" : "WHERE", typed), RAW_PARSE_DEFAULT);
  if (list_length(statements) != 1)
    ereport(ERROR, (errcode(ERRCODE_SYNTAX_ERROR), errmsg("condition must be one expression"),
                    errdetail("A statement follows it."),
                    errhint("Pass a Boolean expression, as in a WHERE clause, without the word WHERE.")));
  return castNode(IndexStmt, linitial_node(RawStmt, statements)->stmt)->whereClause;
}

void require_row_alone(Relation table, Node* condition) {
  if (contain_mutable_functions(condition))
    ereport(ERROR,
            (errcode(ERRCODE_INVALID_OBJECT_DEFINITION), errmsg("functions in condition must be marked IMMUTABLE"),
             errdetail("A row could enter or leave the condition without a change, and nothing would be sent."),
             errhint("Use only the row's columns and constants.")));
  Bitmapset* used = nullptr;
  pull_varattnos(condition, 1, &used);
  for (int member = -1; (member = bms_next_member(used, member)) >= 0;) {
    const int number = member + FirstLowInvalidHeapAttributeNumber;
    if (number == 0 || (number > 0 && !pg::is_virtual(TupleDescAttr(RelationGetDescr(table), number - 1)))) continue;
    ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("condition cannot use system or virtual columns"),
                    errdetail("They are not part of a changed row."), errhint("Use the row's stored columns.")));
  }
}

Node* analyze(Relation table, const char* typed) {
  ParseState* state = make_parsestate(nullptr);
  addNSItemToQuery(state, addRangeTableEntryForRelation(state, table, AccessShareLock, nullptr, false, false), false,
                   true, true);
  Node* condition = transformWhereClause(state, raw_expression(typed), EXPR_KIND_TRIGGER_WHEN, "condition");
  assign_expr_collations(state, condition);
  free_parsestate(state);
  require_row_alone(table, condition);
  return condition;
}

// "$user" would mean another schema for the table's owner.
const char* resolved_search_path() {
  List* schemas = fetch_search_path(false);
  StringInfo path = makeStringInfo();
  for (int i = 0; i < list_length(schemas); i++)
    if (const char* name = get_namespace_name(list_nth_oid(schemas, i)))
      appendStringInfo(path, "%s%s", path->len ? ", " : "", quote_identifier(name));
  return path->data;
}

bool has_literal_of_user_type(Node* node, void* /*unused*/) {
  if (!node) return false;
  if (IsA(node, Const)) return exprType(node) >= FirstGenbkiObjectId || exprType(node) == UNKNOWNOID;
  return pg::any_child(node, has_literal_of_user_type);
}

// With a `prefix`, each column has that name and a dot before it.
const char* deparse(Oid table, Node* condition, const char* prefix = nullptr) {
  auto* copy = static_cast<Node*>(copyObjectImpl(condition));
  ChangeVarNodes(copy, PRS2_NEW_VARNO, 1, 0);
  return deparse_expression(copy, deparse_context_for(prefix ? prefix : get_rel_name(table), table), prefix != nullptr,
                            false);
}

Node* condition_in(const char* when) {
  auto* clause = static_cast<Node*>(stringToNode(when));
  if (!IsA(clause, CaseExpr)) return nullptr;
  return reinterpret_cast<Node*>(linitial_node(CaseWhen, castNode(CaseExpr, clause)->args)->result);
}

// For outbox.captures, which does not wait for a table that is locked.
Datum show_condition(PG_FUNCTION_ARGS) {
  const Oid oid = PG_GETARG_OID(0);
  if (!ConditionalLockRelationOid(oid, AccessShareLock)) return CStringGetTextDatum("(the table is locked)");
  Node* condition = nullptr;
  if (Relation table = try_relation_open(oid, NoLock)) {
    const Trigger* trigger = triggers_of(table, trigger_function()).condition;
    if (trigger && trigger->tgqual) condition = condition_in(trigger->tgqual);
    relation_close(table, NoLock);
  }
  const char* shown = condition ? deparse(oid, condition) : "(dropped)";
  UnlockRelationOid(oid, AccessShareLock);
  return CStringGetTextDatum(shown);
}

}  // namespace

Node* parse_condition(Relation table, const char* typed) {
  while (scanner_isspace(*typed)) typed++;
  if (!*typed) return nullptr;
  const int guc_level = NewGUCNestLevel();
  set_for_now("search_path", resolved_search_path());
  Node* condition = pg::as_role(table->rd_rel->relowner, pg::Restricted::yes, [=] {
    return pg::with_context(name_condition, pstrdup(typed), [=] { return analyze(table, typed); });
  });
  AtEOXact_GUC(false, guc_level);
  return equal(condition, makeBoolConst(true, false)) ? nullptr : condition;
}

// CREATE TRIGGER parses the condition once more. It is left to the caller where that runs no code, since the owner may lack the
// right on a partition, and Citus lets only one role alter a shard in a transaction.
void store_condition(Oid table, const char* present, Node* condition) {
  const int guc_level = NewGUCNestLevel();
  use_portable_settings();
  const auto put = [=] { put_condition_trigger(table, present, deparse(table, condition, "new")); };
  if (has_literal_of_user_type(condition, nullptr))
    pg::as_role(owner_of(table), pg::Restricted::yes, put);
  else
    put();
  AtEOXact_GUC(false, guc_level);
}

void use_portable_settings() {
  set_for_now("search_path", "pg_catalog, pg_temp");
  set_for_now("DateStyle", "ISO, MDY");
  set_for_now("extra_float_digits", "1");
}

const char* condition_text(Relation table, Node* condition) {
  const int guc_level = NewGUCNestLevel();
  use_portable_settings();
  const char* text = deparse(RelationGetRelid(table), condition);
  AtEOXact_GUC(false, guc_level);
  return text;
}

Node* find_condition(Relation table, const Definition& definition, Oid function) {
  if (!definition.has_condition) return nullptr;
  const auto [rows, trigger, truncate] = triggers_of(table, function);
  const bool is_partition = rows && rows->tgisclone;
  if (trigger && trigger->tgqual && trigger->tgisclone == is_partition)
    if (Node* condition = condition_in(trigger->tgqual); condition && exprType(condition) == BOOLOID) return condition;
  return nullptr;
}

bool is_complete(Relation table, const Definition& definition, Oid function) {
  ListCell* cell;
  foreach (cell, definition.key)
    if (SPI_fnumber(RelationGetDescr(table), static_cast<char*>(lfirst(cell))) <= 0) return false;
  return !definition.has_condition || find_condition(table, definition, function);
}

void require_complete(Relation table, const Definition& definition, Oid function) {
  ListCell* cell;
  foreach (cell, definition.key) (void)key_column(RelationGetRelid(table), static_cast<char*>(lfirst(cell)));
  if (!definition.has_condition || find_condition(table, definition, function)) return;
  ereport(ERROR,
          (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
           errmsg("captured table %s cannot do without its condition", name_of(definition.table)),
           errdetail("It is dropped with its trigger, or with a column or function that it uses. Rows that it leaves "
                     "out would be published."),
           errhint("Call outbox.capture() with another condition, which may be 'true', or outbox.uncapture().")));
}

}  // namespace outbox::capture

OUTBOX_SERVER_FUNCTION(outbox_capture_condition, outbox::capture::show_condition);
