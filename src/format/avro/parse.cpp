// Turns the JSON of a schema into Types. Aliases, docs and orders do not change the bytes, and are not read.
#include <cmath>
#include <map>
#include <set>

#include "format/avro/decimal.hpp"
#include "format/avro/types.hpp"
#include "format/avro/wire.hpp"

namespace outbox::avro {

namespace {

// A level of types takes up to four levels of JSON (record, fields, field, union), and a default may lie below them.
constexpr int max_schema_json_depth = 5 * max_depth + 2;

constexpr std::pair<std::string_view, Base> primitives[] = {
    {"null", Base::null},     {"boolean", Base::boolean}, {"int", Base::int32},   {"long", Base::int64},
    {"float", Base::float32}, {"double", Base::float64},  {"bytes", Base::bytes}, {"string", Base::string}};

struct Annotation {
  std::string_view name;
  Base base;
  Logical logical;
  int scale = 0;
  std::size_t size = 0;
};

constexpr Annotation annotations[] = {{"big-decimal", Base::bytes, Logical::big_decimal},
                                      {"uuid", Base::string, Logical::uuid},
                                      {"uuid", Base::fixed, Logical::uuid, 0, 16},
                                      {"duration", Base::fixed, Logical::duration, 3, 12},
                                      {"date", Base::int32, Logical::date},
                                      {"time-millis", Base::int32, Logical::time, 3},
                                      {"time-micros", Base::int64, Logical::time, 6},
                                      {"timestamp-millis", Base::int64, Logical::timestamp, 3},
                                      {"timestamp-micros", Base::int64, Logical::timestamp, 6},
                                      {"timestamp-nanos", Base::int64, Logical::timestamp, 9},
                                      {"local-timestamp-millis", Base::int64, Logical::local_timestamp, 3},
                                      {"local-timestamp-micros", Base::int64, Logical::local_timestamp, 6},
                                      {"local-timestamp-nanos", Base::int64, Logical::local_timestamp, 9}};

[[noreturn]] void refuse_schema(const std::string& what) { throw Error(Error::Kind::bad_schema, what); }

const Value& attribute(const Value& json, std::string_view key, std::optional<Json> kind = std::nullopt) {
  const Value* found = json.member(key);
  if (found == nullptr || (kind && found->kind != *kind)) {
    refuse_schema(in_quotes(key) + " is missing or of the wrong kind in " + clipped(json.text));
  }
  return *found;
}

// Gives -1 for what is no integer.
std::int64_t count_attribute(const Value& json, std::string_view key, std::int64_t if_missing) {
  const Value* found = json.member(key);
  if (found == nullptr) return if_missing;
  return found->kind == Json::number ? exact_integer(found->text).value_or(-1) : -1;
}

void annotate_decimal(const Value& json, Type& type) {
  const auto precision = count_attribute(json, "precision", -1);
  const auto scale = count_attribute(json, "scale", 0);
  if (precision < 1 || precision > INT32_MAX || scale < 0 || scale > precision) return;
  const double room = (8 * static_cast<double>(type.size) - 1) * std::log10(2.0);
  if (type.base != Base::bytes && (type.base != Base::fixed || static_cast<double>(precision) > room)) return;
  type.logical = Logical::decimal;
  type.precision = precision;
  type.scale = scale;
}

std::string_view text_attribute(const Value& json, std::string_view key, std::string_view if_missing = {}) {
  const Value* found = json.member(key);
  return found != nullptr && found->kind == Json::string ? found->text : if_missing;
}

// The specification says to ignore a logical type that is unknown or invalid.
void annotate(const Value& json, Type& type) {
  type.connect_name = text_attribute(json, "connect.name");
  const Value* name = json.member("logicalType");
  if (name == nullptr) return;
  if (name->text == "decimal") return annotate_decimal(json, type);
  for (const auto& known : annotations) {
    if (known.name != name->text || known.base != type.base || known.size != type.size) continue;
    type.logical = known.logical;
    type.logical_name = known.name;
    type.scale = known.scale;
  }
}

// A union tries its branches in this order: what keeps a value as it was written comes before what interprets or
// rounds it, and of two records the one that needs fewer defaults comes first.
std::pair<int, std::size_t> rank(const Type& type) {
  if (type.logical == Logical::decimal || type.logical == Logical::big_decimal) return {3, 0};
  if (type.logical != Logical::none) return {6, 0};
  switch (type.base) {
    case Base::record:
      return {0, type.fields.size()};
    case Base::enumeration:
    case Base::int32:
    case Base::fixed:
      return {1, type.base == Base::fixed ? 2 : 0};
    case Base::string:
      return {1, 1};
    case Base::float64:
      return {4, 0};
    case Base::float32:
      return {5, 0};
    default:
      return {2, 0};
  }
}

void sort_names(Type& type) {
  std::sort(type.names.begin(), type.names.end(), Type::before);
  const auto twice = std::adjacent_find(type.names.begin(), type.names.end(),
                                        [](const auto& a, const auto& b) { return a.first == b.first; });
  if (twice != type.names.end()) refuse_schema(in_quotes(type.name) + " has " + in_quotes(twice->first) + " twice");
}

class SchemaParser {
 public:
  explicit SchemaParser(Types& types) : types_(types) {}

  const Type* document(std::string_view json, bool is_reference) {
    // Two references may lead to the same schema.
    if (const auto seen = roots_.find(json); seen != roots_.end()) return seen->second;
    const auto& text = types_.texts.emplace_back(without_comments(json));
    const Value& root = types_.documents.emplace_back(text, max_schema_json_depth).root();
    types_.is_derived = !is_reference && root.member("outbox.derived") != nullptr;
    defined_.clear();
    is_reference_ = is_reference;
    return roots_[json] = parse(root, "", 0);
  }

 private:
  Type& add(Base base, std::string_view name) {
    Type& type = types_.all.emplace_back();
    type.base = base;
    type.name = name;
    type.empty = base == Base::null;
    return type;
  }

  const Type* parse(const Value& json, const std::string& space, int depth) {
    if (json.kind == Json::array) return choice(json, space, depth);
    if (json.kind == Json::string) return by_name(json.text, json, space);
    if (json.kind != Json::object) refuse_schema("expected a type, found " + clipped(json.text));
    const Value& word = attribute(json, "type");
    if (word.kind != Json::string) return parse(word, space, deeper(depth));
    if (word.text == "record" || word.text == "error") return record(json, space, deeper(depth));
    if (word.text == "enum") return enumeration(json, space);
    if (word.text == "fixed") return fixed(json, space);
    if (word.text != "array" && word.text != "map") return by_name(word.text, json, space);
    Type& type = add(word.text == "map" ? Base::map : Base::array, word.text);
    type.items = parse(attribute(json, type.base == Base::map ? "values" : "items"), space, deeper(depth));
    return &type;
  }

  static int deeper(int depth) {
    if (depth >= max_depth) exceed("the schema is nested more than 100 levels deep");
    return depth + 1;
  }

  static std::string full_name(std::string_view name, std::string_view space) {
    if (name.starts_with('.')) return std::string(name.substr(1));
    if (space.empty() || name.find('.') != std::string_view::npos) return std::string(name);
    return std::string(space).append(".").append(name);
  }

  const Type* by_name(std::string_view name, const Value& json, const std::string& space) {
    for (const auto& [word, base] : primitives) {
      if (word != name) continue;
      Type& type = add(base, word);
      annotate(json, type);
      const auto text = types_.is_derived && base == Base::string ? text_attribute(json, "outbox.text") : "";
      type.text = text == "json" ? Text::json : text == "number" ? Text::number : Text::plain;
      return &type;
    }
    auto found = named_.find(full_name(name, space));
    // Java's parser, which registries use, also looks among the names that have no namespace.
    if (found == named_.end()) found = named_.find(name);
    if (found == named_.end()) refuse_schema("the type " + in_quotes(name) + " is not defined");
    return found->second;
  }

  Type& define(Base base, const Value& json, std::string_view space) {
    const auto name = attribute(json, "name", Json::string).text;
    Type& type = add(base, full_name(name, text_attribute(json, "namespace", space)));
    // Each name in a namespace holds a copy of it, so its length multiplies the memory that a schema takes.
    if (type.name.size() > 1000) exceed("the name " + in_quotes(type.name) + " is longer than 1,000 bytes");
    if (name.empty() || type.name.find('\0') != std::string::npos)
      refuse_schema(in_quotes(name) + " is not a valid name");
    // References may lead to two versions of one type. Its name then means the first, as for Confluent's clients.
    const bool is_first = named_.emplace(type.name, &type).second;
    if (!defined_.insert(type.name).second || (!is_first && !is_reference_))
      refuse_schema(in_quotes(type.name) + " is defined twice");
    type.connect_name = text_attribute(json, "connect.name");
    return type;
  }

  const Type* record(const Value& json, const std::string& outer, int depth) {
    Type& type = define(Base::record, json, outer);
    const auto dot = type.name.rfind('.');
    const auto space = type.name.substr(0, dot == std::string::npos ? 0 : dot);
    const Value& fields = attribute(json, "fields", Json::array);
    for (const Value* field = fields.first(); field != fields.next(); field = field->next()) {
      auto name = attribute(*field, "name", Json::string).text;
      const Type* field_type = parse(attribute(*field, "type"), space, depth);
      type.has_overflow = types_.is_derived && name == "__overflow" && field->next() == fields.next() &&
                          field_type->not_null == 1 && field_type->branches[1]->base == Base::string;
      if (type.has_overflow) break;
      if (types_.is_derived) name = text_attribute(*field, "outbox.column", name);
      std::string key;
      append_quoted(name, key);
      type.names.emplace_back(name, type.fields.size());
      type.fields.push_back({name, key + ':', field_type, field->member("default")});
    }
    type.empty = !type.has_overflow &&
                 std::all_of(type.fields.begin(), type.fields.end(), [](const Field& f) { return f.type->empty; });
    sort_names(type);
    return &type;
  }

  const Type* enumeration(const Value& json, const std::string& space) {
    Type& type = define(Base::enumeration, json, space);
    const Value& symbols = attribute(json, "symbols", Json::array);
    for (const Value* symbol = symbols.first(); symbol != symbols.next(); symbol = symbol->next()) {
      if (symbol->kind != Json::string) refuse_schema("expected a symbol, found " + clipped(symbol->text));
      type.names.emplace_back(symbol->text, type.symbols.size());
      type.symbols.push_back(symbol->text);
    }
    sort_names(type);
    return &type;
  }

  const Type* fixed(const Value& json, const std::string& space) {
    Type& type = define(Base::fixed, json, space);
    const auto size = count_attribute(json, "size", -1);
    if (size < 0) refuse_schema("the fixed " + in_quotes(type.name) + " has no valid size");
    type.size = static_cast<std::size_t>(size);
    if (type.size > max_bytes) exceed("the fixed " + in_quotes(type.name) + " is larger than 256 MB");
    type.empty = size == 0;
    annotate(json, type);
    return &type;
  }

  const Type* choice(const Value& json, const std::string& space, int depth) {
    Type& type = add(Base::choice, "union");
    std::set<std::pair<Base, std::string_view>> seen;
    for (const Value* element = json.first(); element != json.next(); element = element->next()) {
      const Type* branch = element->kind == Json::array ? &type : parse(*element, space, depth);
      if (branch->base == Base::choice) refuse_schema("a union has a union as a branch");
      if (!seen.emplace(branch->base, branch->name).second) {
        refuse_schema("a union has " + in_quotes(branch->name) + " twice");
      }
      type.branches.push_back(branch);
    }
    for (std::size_t i = 0; type.branches.size() == 2 && i < 2; ++i)
      if (type.branches[i]->base == Base::null) type.not_null = 1 - i;
    return &type;
  }

  Types& types_;
  std::map<std::string_view, const Type*> named_;
  std::map<std::string_view, const Type*> roots_;
  std::set<std::string_view> defined_;  // The names that the present document has defined.
  bool is_reference_ = false;
};

}  // namespace

Schema::Schema(std::string_view json, std::span<const std::string> referenced) {
  auto types = std::make_shared<Types>();
  try {
    SchemaParser parser(*types);
    for (const auto& text : referenced) parser.document(text, true);
    types->root = parser.document(json, false);
  } catch (const Error& error) {
    if (error.kind == Error::Kind::not_json) refuse_schema(error.what());
    throw;
  }
  // Only now are the records complete that a union inside them names.
  for (Type& type : types->all) {
    for (std::size_t i = 0; i < type.branches.size(); ++i) type.best_first.push_back(i);
    std::sort(type.best_first.begin(), type.best_first.end(), [&](std::size_t a, std::size_t b) {
      return std::pair(rank(*type.branches[a]), a) < std::pair(rank(*type.branches[b]), b);
    });
  }
  types_ = std::move(types);
}

bool Schema::is_union() const { return types_->root->base == Base::choice; }

std::string Schema::name(std::string_view bytes) const {
  const Type* type = types_->root;
  if (is_union() && !bytes.empty()) {
    const auto branch = static_cast<std::size_t>(Reader{bytes}.take_long());
    if (branch >= type->branches.size()) refuse_bytes("the union has no such branch");
    type = type->branches[branch];
  }
  return type->is_named() ? type->name : "";
}

// Java takes the letters of all scripts.
void Schema::check_symbols() const {
  const auto is_allowed = [](char c) {
    return (c & 0x80) != 0 || c == '_' || is_digit(c) || ((c | 0x20) >= 'a' && (c | 0x20) <= 'z');
  };
  for (const Type& type : types_->all)
    for (const std::string_view symbol : type.symbols)
      if (symbol.empty() || is_digit(symbol[0]) || !std::ranges::all_of(symbol, is_allowed))
        refuse_schema("the symbol " + in_quotes(symbol) +
                      " is not a valid name: Avro allows letters, \"_\", and digits after the first");
}

}  // namespace outbox::avro
