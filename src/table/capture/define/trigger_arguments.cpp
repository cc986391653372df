#include "table/capture/define/trigger_arguments.hpp"

#include <algorithm>
#include <array>
#include <string_view>

#include "base/pg/error.hpp"

namespace outbox::capture {

namespace {

namespace position {
enum : int { topic, format, key, columns, rows, exclude, renamed, count };
}
constexpr std::array<std::string_view, position::count> argument_names{
    "topic=", "format=", "key=", "columns=", "rows=", "exclude=", "renamed="};

// The arguments without their names, in the order of 0.3.
struct Values {
  std::array<const char*, position::count> at{"", "row", "{}", "{}", "all rows", "{}", "{}"};
  const char* unknown = nullptr;
};

Values values_of(List* arguments) {
  Values values;
  // No topic has "=" in its name.
  const bool are_named = arguments != NIL && strchr(static_cast<char*>(linitial(arguments)), '=') != nullptr;
  for (int i = 0; i < list_length(arguments); i++) {
    const auto* given = static_cast<const char*>(list_nth(arguments, i));
    const auto names_it = [given](std::string_view name) { return std::string_view(given).starts_with(name); };
    const auto place = are_named ? std::ranges::find_if(argument_names, names_it) - argument_names.begin() : i;
    if (place < position::count)
      values.at[place] = given + (are_named ? argument_names[place].size() : 0);
    else
      values.unknown = given;
  }
  return values;
}

List* names_in(const char* array) { return strings_in(OidInputFunctionCall(F_ARRAY_IN, pstrdup(array), TEXTOID, -1)); }

List* split(Datum arguments) {
  const bytea* bytes = DatumGetByteaPP(arguments);
  List* strings = NIL;
  for (std::size_t at = 0; at < VARSIZE_ANY_EXHDR(bytes);) {
    char* one = pnstrdup(VARDATA_ANY(bytes) + at, VARSIZE_ANY_EXHDR(bytes) - at);
    pg_verifymbstr(one, static_cast<int>(strlen(one)), false);
    strings = lappend(strings, one);
    at += strlen(one) + 1;
  }
  return strings;
}

Datum split_arguments(PG_FUNCTION_ARGS) {
  List* values = NIL;
  for (const char* value : values_of(split(PG_GETARG_DATUM(0))).at) values = lappend(values, pstrdup(value));
  return text_array(values);
}

}  // namespace

Definition from_arguments(Oid table, List* arguments) {
  const Values values = values_of(arguments);
  const std::optional<Format> format = format_of(values.at[position::format]);
  const char* unknown = format ? values.unknown : values.at[position::format];
  if (unknown)
    ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
                    errmsg("the capture of table %s has the unknown argument \"%s\"", name_of(table), unknown),
                    errdetail("Its trigger was made by hand, or by a later version of outbox."),
                    errhint("Install that version, or make the capture with outbox.capture().")));
  return {.table = table,
          .topic = pstrdup(values.at[position::topic]),
          .format = format.value_or(Format::row),
          .key = names_in(values.at[position::key]),
          .columns = names_in(values.at[position::columns]),
          .has_condition = strcmp(values.at[position::rows], "all rows") != 0,
          .exclude = names_in(values.at[position::exclude]),
          .renamed = names_in(values.at[position::renamed])};
}

List* to_arguments(const Definition& definition) {
  const auto array_of = [](List* names) { return OidOutputFunctionCall(F_ARRAY_OUT, text_array(names)); };
  const Values values{{definition.topic, format_names[static_cast<int>(definition.format)], array_of(definition.key),
                       array_of(definition.columns), definition.has_condition ? "with condition" : "all rows",
                       array_of(definition.exclude), array_of(definition.renamed)}};
  List* arguments = NIL;
  for (int i = 0; i < (definition.exclude ? position::count : position::exclude); i++)
    arguments = lappend(arguments, psprintf("%s%s", argument_names[i].data(), values.at[i]));
  return arguments;
}

Definition from_bytes(Oid table, Datum bytes) { return from_arguments(table, split(bytes)); }

Datum to_bytes(const Definition& definition) {
  StringInfo bytes = makeStringInfo();
  List* arguments = to_arguments(definition);
  ListCell* cell;
  foreach (cell, arguments) {
    const auto* one = static_cast<char*>(lfirst(cell));
    appendBinaryStringInfo(bytes, one, static_cast<int>(strlen(one)) + 1);
  }
  return PointerGetDatum(cstring_to_text_with_len(bytes->data, bytes->len));
}

Datum text_array(List* strings) {
  const int count = list_length(strings);
  auto* elements = static_cast<Datum*>(palloc(sizeof(Datum) * count));
  for (int i = 0; i < count; i++) elements[i] = CStringGetTextDatum(static_cast<char*>(list_nth(strings, i)));
  return PointerGetDatum(construct_array(elements, count, TEXTOID, -1, false, TYPALIGN_INT));
}

List* strings_in(Datum array) {
  Datum* elements = nullptr;
  int count = 0;
  deconstruct_array(DatumGetArrayTypeP(array), TEXTOID, -1, false, TYPALIGN_INT, &elements, nullptr, &count);
  List* strings = NIL;
  for (int i = 0; i < count; i++) strings = lappend(strings, TextDatumGetCString(elements[i]));
  return strings;
}

}  // namespace outbox::capture

OUTBOX_SERVER_FUNCTION(outbox_trigger_arguments, outbox::capture::split_arguments);
