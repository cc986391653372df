// A schema is not trusted, and libprotobuf aborts or overflows the stack on some. So the library gets a schema only within limits, and
// only those parts of it that decide how a message is encoded.
#include "format/protobuf/load.hpp"

#include <google/protobuf/compiler/parser.h>
#include <google/protobuf/io/zero_copy_stream_impl_lite.h>

#include <algorithm>
#include <map>
#include <optional>
#include <set>

#include "format/avro/types.hpp"
#include "format/protobuf/built_in.hpp"

namespace outbox::protobuf {

namespace {

bool is_one_of(std::string_view name, std::initializer_list<std::string_view> names) {
  return std::ranges::count(names, name) > 0;
}

// Registries write a map as a message with the option map_entry, which the parser of a newer libprotobuf refuses. So the option passes
// the parser under this name.
constexpr const char* hidden_map_entry = "outbox_map_entry";

// The text of a schema as the parser is to get it, and the edition that it declares.
struct Scanned {
  std::string text;  // The tokens on their lines, with map_entry hidden.
  std::optional<std::string> edition;
};

// Limits the nesting, because libprotobuf recurses into each block, and into each part of a dotted name.
Scanned scan(std::string_view text, FirstError& error) {
  pb::io::ArrayInputStream stream(text.data(), static_cast<int>(text.size()));
  pb::io::Tokenizer tokens(&stream, &error);
  Scanned scanned;
  std::string statement;  // Its first tokens so far.
  for (int braces = 0, angles = 0, dots = 0, line = 0; tokens.Next();) {
    const std::string& token = tokens.current().text;
    braces = std::max(0, braces + (token == "{") - (token == "}"));
    angles = std::max(0, angles + (token == "<") - (token == ">"));
    dots = token == "=" || token == ";" || token == ":" ? 0 : dots + (token == ".");
    if (std::max({braces, angles, dots}) > avro::max_depth)
      json::exceed("the schema is nested more than 100 levels deep");
    if (braces == 0 && statement == "edition = " && tokens.current().type == pb::io::Tokenizer::TYPE_STRING)
      scanned.edition = token.substr(1, token.size() - 2);
    scanned.text.append(tokens.current().line - line, '\n');
    line = tokens.current().line;
    scanned.text.append(statement == "option " && token == "map_entry" ? hidden_map_entry : token).append(" ");
    if (is_one_of(token, {"{", "}", ";"}))
      statement.clear();
    else if (statement.size() < 20)
      statement += token + " ";
  }
  return scanned;
}

pb::FileDescriptorProto parse_text(std::string_view text, FirstError& error) {
  pb::io::ArrayInputStream stream(text.data(), static_cast<int>(text.size()));
  pb::io::Tokenizer tokens(&stream, &error);
  pb::compiler::Parser parser;
  parser.RecordErrorsTo(&error);
  pb::FileDescriptorProto file;
  if (!parser.Parse(&tokens, &file) && error.text.empty()) error.text = "the text is not a valid .proto file";
  return file;
}

// The parser knows the names of more editions than the library implements, so an empty file of the edition is built.
bool library_has(const std::string& edition) {
  const bool is_year = edition.size() == 4 && edition.find_first_not_of("0123456789") == std::string::npos;
  if (!OUTBOX_PROTOBUF_HAS_EDITIONS || !is_year) return false;
  FirstError error;
  pb::FileDescriptorProto empty = parse_text("edition = '" + edition + "';", error);
  empty.set_name("empty");
  return error.text.empty() && pb::DescriptorPool().BuildFileCollectingErrors(empty, &error) != nullptr;
}

void check_edition(const std::string& edition) {
  if (library_has(edition)) return;
  const std::string which = edition.empty() ? "a Protobuf edition" : "the Protobuf edition " + json::in_quotes(edition);
  throw Error(Error::Kind::unsupported, "the schema is written in " + which +
                                            ", and outbox was built with libprotobuf " + library_version() +
                                            ", which does not have that edition");
}

pb::FileDescriptorProto parse_file(std::string_view text) {
  constexpr std::string_view byte_order_mark = "\xef\xbb\xbf";
  if (text.size() > json::max_bytes) json::exceed("the schema is larger than 256 MB");
  if (text.starts_with(byte_order_mark)) text.remove_prefix(byte_order_mark.size());
  pb::FileDescriptorProto file;
  // Some clients register a descriptor in base64, and some registries serve it as it came.
  if (std::string bytes; Base64Unescape(std::string(text), &bytes) && file.ParseFromString(bytes)) {
    if (std::ranges::count(file.package(), '.') > avro::max_depth)
      json::exceed("the schema is nested more than 100 levels deep");
    if (file.syntax() == "editions" || !edition_of(file).empty()) check_edition(edition_of(file));
    return file;
  }
  FirstError error;
  const Scanned scanned = scan(text, error);
  if (scanned.edition) check_edition(*scanned.edition);
  file = parse_text(scanned.text, error);
  if (!error.text.empty()) refuse_schema(error.text);
  return file;
}

// The options that decide how a message is encoded, or whether the schema is valid. The others are for the generators of code. Some of
// them are unknown to an older libprotobuf, some change how the library stores a field, and a registry rewrites custom options in forms
// that the library refuses.
bool is_needed_option(std::string_view name) {
  return is_one_of(name, {"packed", "allow_alias", "deprecated_legacy_json_field_conflicts", "features"});
}

// The same for an option of a text, which the parser has only split into its name and its value.
bool is_needed_option(const pb::UninterpretedOption& option, const pb::Descriptor& options) {
  if (option.name().empty() || std::ranges::any_of(option.name(), &pb::UninterpretedOption::NamePart::is_extension))
    return false;
  const std::string& name = option.name(0).name_part();
  return is_needed_option(name) && options.FindFieldByName(name) != nullptr;
}

// `field` is a field of descriptor.proto. Extensions of a message are neither written nor read.
bool is_needed_part(const pb::FieldDescriptor& field) {
  const std::string_view name = field.name();
  if (field.is_extension()) return false;
  if (std::string(field.containing_type()->name()).ends_with("Options"))
    return name == "uninterpreted_option" || name == "map_entry" || is_needed_option(name);
  return !is_one_of(name, {"extension", "extension_range", "service", "weak_dependency", "option_dependency"});
}

// These files have the features for the generators of C++, Java and other languages.
bool is_needed_import(const std::string& name) {
  return !name.starts_with("google/protobuf/") || !name.ends_with("_features.proto");
}

// Versions 22 to 33 keep the place of a field within its message in 16 bits, and write to another place if it does not fit. A list
// takes up to 24 bytes there, and a map about five times as much. The values of an enum are counted in 16 bits too.
void check_width(const pb::Descriptor& type) {
  int width = 0;
  for (int i = 0; i < type.field_count(); i++) {
    const pb::FieldDescriptor& field = *type.field(i);
    width += field.is_map() ? 5 : 1;
    if (field.enum_type() && field.enum_type()->value_count() > 65'535)
      json::exceed("the schema has an enum with more than 65,535 values");
  }
  if (width > 2000) json::exceed("the schema has a message with more than 2,000 fields, where a map counts as five");
  for (int i = 0; i < type.nested_type_count(); i++) check_width(*type.nested_type(i));
}

// Lives for one schema.
class Loader {
 public:
  Loader(pb::DescriptorPool& pool, std::span<const std::string_view> imports) : pool_(pool), imports_(imports) {}

  const pb::FileDescriptor* load(const std::string& name, std::string_view text, int depth) {
    if (depth >= avro::max_depth) json::exceed("the imports form a cycle, or are nested more than 100 levels deep");
    pb::FileDescriptorProto file = parse_file(text);
    file.set_name(name);
    file.DiscardUnknownFields();
    reduce(file);
    check_groups();
    load_imports(file, depth);
    FirstError error;
    const pb::FileDescriptor* built = pool_.BuildFileCollectingErrors(file, &error);
    if (!built) refuse_schema(error.text);
    for (int i = 0; OUTBOX_PROTOBUF_HAS_ABSEIL && i < built->message_type_count(); i++)
      check_width(*built->message_type(i));
    return built;
  }

 private:
  // Counts messages, because libprotobuf recurses along each chain of messages that use one another.
  void prepare(pb::DescriptorProto& message) {
    if (++messages_ > 2000) json::exceed("the schema and its imports have more than 2,000 messages and maps");
    // The library links the fields before it interprets options, and must know by then which of them are maps.
    for (const pb::UninterpretedOption& option : message.options().uninterpreted_option())
      if (option.name_size() == 1 && option.name(0).name_part() == hidden_map_entry)
        message.mutable_options()->set_map_entry(option.identifier_value() == "true");
    if (message.options().map_entry()) map_entries_.insert(message.name());
    for (const pb::FieldDescriptorProto& field : message.field())
      if (field.type() == pb::FieldDescriptorProto::TYPE_GROUP)
        groups_.insert(field.type_name().substr(field.type_name().rfind('.') + 1));
  }

  // A newer libprotobuf takes such a group for a map in some places and not in others.
  void check_groups() const {
    for (const std::string& name : groups_)
      if (map_entries_.contains(name)) refuse_schema(json::in_quotes(name) + " is both a group and the entry of a map");
  }

  // Removes what is not needed.
  void reduce(pb::Message& part) {
    if (part.GetDescriptor() == pb::DescriptorProto::descriptor()) prepare(static_cast<pb::DescriptorProto&>(part));
    const pb::Reflection& reflection = *part.GetReflection();
    std::vector<const pb::FieldDescriptor*> fields;
    reflection.ListFields(part, &fields);
    for (const pb::FieldDescriptor* field : fields) {
      if (!is_needed_part(*field))
        reflection.ClearField(&part, field);
      else if (field->message_type() == pb::UninterpretedOption::descriptor())
        reduce_options(part, *field);
      else if (field->message_type() && !field->is_repeated())
        reduce(*reflection.MutableMessage(&part, field));
      else if (field->message_type() && field->message_type() != pb::SourceCodeInfo::Location::descriptor())
        for (int i = 0; i < reflection.FieldSize(part, field); i++)
          reduce(*reflection.MutableRepeatedMessage(&part, field, i));
    }
  }

  static void reduce_options(pb::Message& options, const pb::FieldDescriptor& list) {
    const pb::Reflection& reflection = *options.GetReflection();
    for (int i = reflection.FieldSize(options, &list); i-- > 0;) {
      const auto& option =
          static_cast<const pb::UninterpretedOption&>(reflection.GetRepeatedMessage(options, &list, i));
      if (is_needed_option(option, *options.GetDescriptor())) continue;
      reflection.SwapElements(&options, &list, i, reflection.FieldSize(options, &list) - 1);
      reflection.RemoveLast(&options, &list);
    }
  }

  // A registry accepts an import that is repeated, but libprotobuf does not.
  void load_imports(pb::FileDescriptorProto& file, int depth) {
    std::map<std::string, bool> imports;
    for (int i = 0; i < file.dependency_size(); i++)
      if (is_needed_import(file.dependency(i)))
        imports[file.dependency(i)] |= std::ranges::count(file.public_dependency(), i) > 0;
    file.clear_dependency();
    file.clear_public_dependency();
    for (const auto& [import, is_public] : imports) {
      if (is_public) file.add_public_dependency(file.dependency_size());
      file.add_dependency(import);
      if (!pool_.FindFileByName(import)) load(import, text_of(import), depth + 1);
    }
  }

  [[nodiscard]] std::string text_of(const std::string& name) const {
    for (const std::string_view import : imports_)
      if (import.starts_with(name + '\0')) return std::string(import.substr(name.size() + 1));
    std::string text = built_in_file(name);
    if (text.empty()) refuse_schema("the schema has no reference for its import " + json::in_quotes(name));
    return text;
  }

  pb::DescriptorPool& pool_;
  std::span<const std::string_view> imports_;
  int messages_ = 0;
  std::set<std::string> map_entries_;  // These two have names without their scope.
  std::set<std::string> groups_;
};

}  // namespace

const pb::FileDescriptor* load_file(pb::DescriptorPool& pool, std::string_view text,
                                    std::span<const std::string_view> imports) {
  return guarded(Error::Kind::bad_schema, [&] { return Loader(pool, imports).load("the schema", text, 0); });
}

}  // namespace outbox::protobuf
