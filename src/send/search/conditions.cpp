#include "send/search/conditions.hpp"

#include <string_view>

#include "base/pg/lookup.hpp"
#include "base/pg/text.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::search {

namespace {

using enqueue::Column;

Node* without_relabeling(Node* node) {
  while (IsA(node, RelabelType)) node = reinterpret_cast<Node*>(castNode(RelabelType, node)->arg);
  return node;
}

// The check of rights is CASE WHEN … THEN column END. It is either the column or NULL, and our operators are strict.
Node* without_check_of_rights(Node* node) {
  if (!IsA(node, CaseExpr)) return node;
  const CaseExpr* choice = castNode(CaseExpr, node);
  const bool is_else_null = IsA(choice->defresult, Const) && castNode(Const, choice->defresult)->constisnull;
  if (!is_else_null || list_length(choice->args) != 1) return node;
  return reinterpret_cast<Node*>(linitial_node(CaseWhen, choice->args)->result);
}

// The argument of outbox._text(), or nullptr.
Node* bytes_of_text(Node* node) {
  if (!IsA(node, FuncExpr)) return nullptr;
  const FuncExpr* call = castNode(FuncExpr, node);
  if (get_func_namespace(call->funcid) != pg::schema_oid() || strcmp(get_func_name(call->funcid), "_text") != 0)
    return nullptr;
  // Some multibyte encodings show several characters of UTF-8 as one.
  if (GetDatabaseEncoding() != PG_UTF8 && pg_database_encoding_max_length() > 1) return nullptr;
  return static_cast<Node*>(linitial(call->args));
}

// outbox._message_parts marks the state of a row of the log as NULLIF(…, 'outbox state'), which changes no value.
bool is_state(Node* node) {
  if (!IsA(node, NullIfExpr)) return false;
  auto* mark = static_cast<Node*>(lsecond(reinterpret_cast<NullIfExpr*>(node)->args));
  if (!IsA(mark, Const) || castNode(Const, mark)->consttype != TEXTOID || castNode(Const, mark)->constisnull)
    return false;
  return pg::view_of(castNode(Const, mark)->constvalue) == "outbox state";
}

// Sets `column` and `is_text`. False: the expression is nothing that we can search by.
bool read_subject(Node* node, Condition* condition) {
  node = without_check_of_rights(without_relabeling(node));
  if (is_state(node)) {
    condition->column = Condition::state;
    return condition->operation == TextEqualOperator;
  }
  if (Node* bytes = bytes_of_text(node)) {
    if (condition->operation != TextEqualOperator) return false;
    constexpr Oid bytea_equal = 1955;
    *condition = {0, bytea_equal, true, condition->is_array};
    node = bytes;
  }
  if (!IsA(node, Var)) return false;
  condition->column = castNode(Var, node)->varattno;
  return condition->column > 0;
}

bool is_value(Node* node) { return is_pseudo_constant_clause(node) && !contain_subplans(node); }

// False: the clause does not compare a subject with a value.
bool read_comparison(Node* clause, Condition* condition, Node** value) {
  List* arguments = NIL;
  Oid collation = InvalidOid;
  if (IsA(clause, OpExpr)) {
    const OpExpr* comparison = castNode(OpExpr, clause);
    *condition = {0, comparison->opno, false, false};
    arguments = comparison->args;
    collation = comparison->inputcollid;
  } else if (IsA(clause, ScalarArrayOpExpr) && castNode(ScalarArrayOpExpr, clause)->useOr) {
    const ScalarArrayOpExpr* comparison = castNode(ScalarArrayOpExpr, clause);
    *condition = {0, comparison->opno, false, true};
    arguments = comparison->args;
    collation = comparison->inputcollid;
  }
  if (list_length(arguments) != 2 || (OidIsValid(collation) && !get_collation_isdeterministic(collation))) return false;
  auto* subject = static_cast<Node*>(linitial(arguments));
  *value = static_cast<Node*>(lsecond(arguments));
  if (!condition->is_array && is_value(subject)) {
    std::swap(subject, *value);
    condition->operation = get_commutator(condition->operation);
  }
  return OidIsValid(condition->operation) && is_value(*value) && read_subject(subject, condition);
}

bool has_index(const RelOptInfo* segment, const Condition& condition) {
  for (int i = 0; i < list_length(segment->indexlist); i++) {
    const IndexOptInfo* index = list_nth_node(IndexOptInfo, segment->indexlist, i);
    for (int column = 0; index->relam == BRIN_AM_OID && index->indpred == NIL && column < index->nkeycolumns; column++)
      if (index->indexkeys[column] == condition.column && op_in_opfamily(condition.operation, index->opfamily[column]))
        return true;
  }
  return false;
}

void add(Conditions* found, const Condition& condition, Node* value) {
  found->conditions = lappend(found->conditions, condition.to_node());
  found->values = lappend(found->values, value);
}

// The state depends on joins, so its conditions are not among those of the segment. They were pushed into the branch of
// the view, which is the query that is being planned.
void add_states(PlannerInfo* root, Conditions* found) {
  const List* clauses = reinterpret_cast<List*>(root->parse->jointree->quals);
  for (int i = 0; clauses && IsA(clauses, List) && i < list_length(clauses); i++) {
    Condition condition{};
    Node* value = nullptr;
    if (!read_comparison(static_cast<Node*>(list_nth(clauses, i)), &condition, &value)) continue;
    if (condition.column != Condition::state) continue;
    const Const* known = IsA(value, Const) && !condition.is_array ? castNode(Const, value) : nullptr;
    if (!known || known->constisnull || !is_published_state(known->constvalue)) add(found, condition, value);
  }
}

}  // namespace

bool is_published_state(Datum state) {
  const std::string_view name = pg::view_of(state);
  return name == "published" || name == "delivered" || name == "acked";
}

Conditions find_conditions(PlannerInfo* root, RelOptInfo* segment) {
  Conditions found;
  for (int i = 0; i < list_length(segment->baserestrictinfo); i++) {
    Condition condition{};
    Node* value = nullptr;
    auto* clause = reinterpret_cast<Node*>(list_nth_node(RestrictInfo, segment->baserestrictinfo, i)->clause);
    if (!read_comparison(clause, &condition, &value)) continue;
    if (condition.column == Column::xid ||
        (condition.column == Column::id && get_oprrest(condition.operation) == F_EQSEL))
      return {};
    if (has_index(segment, condition)) add(&found, condition, value);
  }
  add_states(root, &found);
  return found;
}

}  // namespace outbox::search
