// Makes a schema of its text, and finds a message in it by its name or its indexes.
#include "format/protobuf/load.hpp"
#include "format/protobuf/types.hpp"

namespace outbox::protobuf {

namespace {

// The indexes and their count are zigzag varints. Gives -1 for what is no index.
int read_index(std::string_view& body) {
  pb::io::CodedInputStream stream(reinterpret_cast<const std::uint8_t*>(body.data()), static_cast<int>(body.size()));
  std::uint64_t zigzag = 0;
  if (!stream.ReadVarint64(&zigzag) || zigzag % 2 != 0 || zigzag > INT32_MAX) return -1;
  body.remove_prefix(stream.CurrentPosition());
  return static_cast<int>(zigzag / 2);
}

void append_index(int index, std::string& to) {
  std::uint8_t bytes[5];
  to.append(bytes, pb::io::CodedOutputStream::WriteVarint32ToArray(2 * index, bytes));
}

void append_path(const pb::Descriptor& type, int count, std::string& to) {
  if (type.containing_type())
    append_path(*type.containing_type(), count + 1, to);
  else
    append_index(count, to);
  append_index(type.index(), to);
}

// The messages that the text declares in `outer`. The others are those that the parser has made for the entries of maps.
std::vector<const pb::Descriptor*> declared_in(const pb::Descriptor& outer) {
  std::vector<const pb::Descriptor*> declared;
  pb::SourceLocation location;
  const bool is_text = outer.GetSourceLocation(&location);
  for (int i = 0; i < outer.nested_type_count(); i++)
    if (!is_text || outer.nested_type(i)->GetSourceLocation(&location)) declared.push_back(outer.nested_type(i));
  return declared;
}

std::string why_ambiguous(const pb::Descriptor& outer) {
  return "clients disagree on the indexes of the messages in " + json::in_quotes(name_of(outer)) +
         ", because it has a map; declare them at the top level";
}

// Confluent's Java client counts the messages of the text, and others count maps too. Registries reorder the text, so it does not tell
// how many maps the writer had before a message.
const pb::Descriptor* nested_at(const pb::Descriptor& outer, int index) {
  const auto declared = declared_in(outer);
  const int first = std::max(0, index - (outer.nested_type_count() - static_cast<int>(declared.size())));
  const int last = std::min(index, static_cast<int>(declared.size()) - 1);
  if (first < last) throw Error(Error::Kind::bad_bytes, why_ambiguous(outer));
  return first == last ? declared[first] : nullptr;
}

}  // namespace

const pb::Descriptor& Types::named(std::string_view message) const {
  const pb::Descriptor* type =
      message.empty() ? file->message_type(0) : pool.FindMessageTypeByName(std::string(message));
  if (!type || type->file() != file || type->options().map_entry())
    refuse_schema("the schema has no message " + json::in_quotes(message) + "; its first is " +
                  json::in_quotes(name_of(*file->message_type(0))));
  for (const pb::Descriptor* outer = type->containing_type(); outer; outer = outer->containing_type())
    if (std::ssize(declared_in(*outer)) < outer->nested_type_count()) refuse_schema(why_ambiguous(*outer));
  return *type;
}

const pb::Descriptor& Types::indexed(std::string_view& body) const {
  int count = read_index(body);
  const pb::Descriptor* type = count == 0 ? file->message_type(0) : nullptr;
  for (; count > 0; count--) {
    const int index = read_index(body);
    if (index < 0 || index >= (type ? type->nested_type_count() : file->message_type_count())) break;
    type = type ? nested_at(*type, index) : file->message_type(index);
    if (!type) break;
  }
  if (count != 0 || type->options().map_entry())
    throw Error(Error::Kind::bad_bytes, "the message indexes name no message of the schema");
  return *type;
}

Schema::Schema(std::string_view text, std::span<const std::string_view> imports) : types_(std::make_shared<Types>()) {
  types_->file = load_file(types_->pool, text, imports);
  if (types_->file->message_type_count() == 0) refuse_schema("the schema has no message");
}

std::string Schema::full_name(std::string_view message) const { return name_of(types_->named(message)); }

std::string Schema::name_in(std::string_view body) const { return name_of(types_->indexed(body)); }

void Schema::append_indexes(std::string_view message, std::string& to) const {
  const pb::Descriptor& type = types_->named(message);
  // The path to the first message is shortened to an empty one.
  if (&type == types_->file->message_type(0))
    append_index(0, to);
  else
    append_path(type, 1, to);
}

}  // namespace outbox::protobuf
