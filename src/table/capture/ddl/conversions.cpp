#include "table/capture/ddl/conversions.hpp"

namespace outbox::capture {

namespace {

enum class Using : uint8 { nothing, cast, expression };

// Migration tools write USING c::bigint, or c::text::mood. A cast to any other type may lose something on the way.
Using using_of(const ColumnDef& column, const char* name) {
  Node* expression = column.raw_default;
  if (!expression) return Using::nothing;
  for (; IsA(expression, TypeCast); expression = castNode(TypeCast, expression)->arg) {
    const TypeName* type = castNode(TypeCast, expression)->typeName;
    const bool is_new_type = equal(type->names, column.typeName->names) &&
                             (!type->typmods || equal(type->typmods, column.typeName->typmods));
    if (!is_new_type && strcmp(strVal(llast(type->names)), "text") != 0) return Using::expression;
  }
  auto* last =
      IsA(expression, ColumnRef) ? static_cast<Node*>(llast(castNode(ColumnRef, expression)->fields)) : nullptr;
  return last && IsA(last, String) && strcmp(strVal(last), name) == 0 ? Using::cast : Using::expression;
}

}  // namespace

Conversions conversions_of(Node* statement) {
  Conversions found;
  if (!statement || !IsA(statement, AlterTableStmt)) return found;
  ListCell* cell;
  foreach (cell, castNode(AlterTableStmt, statement)->cmds) {
    const AlterTableCmd* command = lfirst_node(AlterTableCmd, cell);
    Using how = pg::sets_expression(command) ? Using::expression : Using::nothing;
    if (command->subtype == AT_AlterColumnType) how = using_of(*castNode(ColumnDef, command->def), command->name);
    if (how == Using::cast) found.casts = lappend(found.casts, command->name);
    if (how == Using::expression) found.expressions = lappend(found.expressions, command->name);
  }
  return found;
}

}  // namespace outbox::capture
