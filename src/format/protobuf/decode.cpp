// Has libprotobuf parse bytes that are not trusted, and writes the JSON that the encoder reads. libprotobuf's own JSON writer is used
// only for some well-known types, because it limits neither its output nor the depth of Any inside Any.
#include <google/protobuf/empty.pb.h>
#include <google/protobuf/io/zero_copy_stream_impl_lite.h>
#include <google/protobuf/util/json_util.h>

#include <charconv>
#include <cmath>

#include "format/avro/logical.hpp"
#include "format/avro/wire.hpp"
#include "format/protobuf/types.hpp"

namespace outbox::protobuf {

namespace {

using Field = pb::FieldDescriptor;

// Hands the bytes to the parser in pieces, and ends early when the messages have taken too much memory.
class Pieces final : public pb::io::CopyingInputStream {
 public:
  static constexpr int size = 512;

  explicit Pieces(std::string_view bytes) : bytes_(bytes) {}
  int Read(void* buffer, int room) override {
    if (!Messages::has_room()) return -1;
    const std::size_t count = bytes_.copy(static_cast<char*>(buffer), room);
    bytes_.remove_prefix(count);
    return static_cast<int>(count);
  }

 private:
  std::string_view bytes_;
};

// Lives for one call.
class Decoder {
 public:
  Decoder(Types& types, std::string& to) : types_(types), messages_(types), appending_(to), to_(to) {}

  void decode(std::string_view body) {
    pb::Message& root = messages_.make(types_.indexed(body));
    write(parse(root, body), 0);
    need_room(0);
    appending_.keep = true;
  }

 private:
  static pb::Message& parse(pb::Message& message, std::string_view bytes) {
    Messages::spend(bytes.size());
    Pieces pieces(bytes);
    pb::io::CopyingInputStreamAdaptor stream(&pieces, Pieces::size);
    const bool is_valid = message.ParsePartialFromZeroCopyStream(&stream);
    Messages::spend();
    if (!is_valid)
      avro::refuse_bytes("the bytes are not a message " + name_of(*message.GetDescriptor()) + " of at most 100 levels");
    return message;
  }

  void need_room(std::size_t size) {
    if (to_.size() - appending_.start + size > json::max_bytes) json::exceed("the JSON would be larger than 256 MB");
    if (++values_ > json::max_values) json::exceed("the JSON would have more than 2 million values");
  }

  void separate() {
    if (to_.back() != '{' && to_.back() != '[') to_ += ',';
  }

  void write(const pb::Message& message, int depth) {
    avro::check_depth(depth);
    const pb::Descriptor& type = *message.GetDescriptor();
    const auto kind = well_known(type);
    if (kind == pb::Descriptor::WELLKNOWNTYPE_UNSPECIFIED || kind == pb::Descriptor::WELLKNOWNTYPE_ANY) {
      to_ += '{';
      if (kind != pb::Descriptor::WELLKNOWNTYPE_ANY || !unpack(message, depth)) write_fields(message, depth);
      to_ += '}';
    } else if (kind == pb::Descriptor::WELLKNOWNTYPE_VALUE) {
      const Field* chosen = message.GetReflection()->GetOneofFieldDescriptor(message, type.oneof_decl(0));
      write_field(message, chosen ? *chosen : *type.field(0), depth);
    } else if (kind == pb::Descriptor::WELLKNOWNTYPE_FIELDMASK) {
      write_field_mask(message);
    } else if (!is_written_as_string(kind)) {
      write_field(message, *type.field(0), depth);
    } else if (std::string json; pb::util::MessageToJsonString(message, &json).ok()) {
      to_ += json;
    } else {
      avro::refuse_bytes("a value of " + name_of(type) + " is not valid");
    }
  }

  // A newer libprotobuf does not escape the paths, so a quotation mark in one could add members to the JSON.
  void write_field_mask(const pb::Message& mask) {
    const Field& paths = *mask.GetDescriptor()->field(0);
    std::string text;
    for (int i = 0; i < mask.GetReflection()->FieldSize(mask, &paths); i++) {
      if (i > 0) text += ',';
      for (const char c : mask.GetReflection()->GetRepeatedString(mask, &paths, i)) {
        if (text.ends_with('_') && c >= 'a' && c <= 'z')
          text.back() = static_cast<char>(c - 'a' + 'A');
        else
          text += c;
      }
    }
    write_string(text);
  }

  // False: the schema lacks the type, so the Any is shown with its URL and its bytes.
  bool unpack(const pb::Message& any, int depth) {
    const std::string url = any.GetReflection()->GetString(any, any.GetDescriptor()->field(0));
    pb::Message* packed = messages_.make(url);
    if (!packed) return false;
    parse(*packed, any.GetReflection()->GetString(any, any.GetDescriptor()->field(1)));
    to_ += "\"@type\":";
    write_string(url);
    if (well_known(*packed->GetDescriptor()) == pb::Descriptor::WELLKNOWNTYPE_UNSPECIFIED) {
      write_fields(*packed, depth + 1);
    } else {
      to_ += ",\"value\":";
      write(*packed, depth + 1);
    }
    return true;
  }

  // A field that is not set is written as null, so that a mirror empties its column.
  void write_fields(const pb::Message& message, int depth) {
    for (int i = 0; i < message.GetDescriptor()->field_count(); i++) {
      const Field& field = *message.GetDescriptor()->field(i);
      const bool is_unset = field.has_presence() && !message.GetReflection()->HasField(message, &field);
      const bool is_in_oneof = field.real_containing_oneof() != nullptr;
      if (is_unset && is_in_oneof && has_null_as_value(field)) continue;
      separate();
      to_.append("\"").append(field.name().data(), field.name().size()).append("\":");
      if (is_unset && (is_in_oneof || !field.has_default_value()))
        write_word("null");
      else
        write_field(message, field, depth);
    }
  }

  void write_field(const pb::Message& message, const Field& field, int depth) {
    if (!field.is_repeated()) return write_value(message, field, 0, depth);
    write_word(field.is_map() ? "{" : "[");
    for (int i = 0, size = message.GetReflection()->FieldSize(message, &field); i < size; i++) {
      separate();
      if (field.is_map())
        write_entry(message.GetReflection()->GetRepeatedMessage(message, &field, i), depth + 1);
      else
        write_value(message, field, i, depth);
    }
    to_ += field.is_map() ? '}' : ']';
  }

  void write_entry(const pb::Message& entry, int depth) {
    const Field& key = *entry.GetDescriptor()->field(0);
    const char* quote = key.type() == Field::TYPE_STRING ? "" : "\"";
    to_ += quote;
    write_value(entry, key, 0, depth);
    to_.append(quote).append(":");
    write_value(entry, *entry.GetDescriptor()->field(1), 0, depth);
  }

  void write_value(const pb::Message& message, const Field& field, int index, int depth) {
    using R = pb::Reflection;
    const R& reflection = *message.GetReflection();
    const auto load = [&](auto get, auto get_element) {
      return field.is_repeated() ? (reflection.*get_element)(message, &field, index)
                                 : (reflection.*get)(message, &field);
    };
    switch (field.cpp_type()) {
      case Field::CPPTYPE_INT32:
        return write_number(load(&R::GetInt32, &R::GetRepeatedInt32));
      case Field::CPPTYPE_INT64:
        return write_number(load(&R::GetInt64, &R::GetRepeatedInt64));
      case Field::CPPTYPE_UINT32:
        return write_number(load(&R::GetUInt32, &R::GetRepeatedUInt32));
      case Field::CPPTYPE_UINT64:
        return write_number(load(&R::GetUInt64, &R::GetRepeatedUInt64));
      case Field::CPPTYPE_FLOAT:
        return write_number(load(&R::GetFloat, &R::GetRepeatedFloat));
      case Field::CPPTYPE_DOUBLE:
        return write_number(load(&R::GetDouble, &R::GetRepeatedDouble));
      case Field::CPPTYPE_BOOL:
        return write_word(load(&R::GetBool, &R::GetRepeatedBool) ? "true" : "false");
      case Field::CPPTYPE_ENUM:
        return write_enum(field, load(&R::GetEnumValue, &R::GetRepeatedEnumValue));
      case Field::CPPTYPE_STRING:
        if (field.type() == Field::TYPE_BYTES) return write_bytes(load(&R::GetString, &R::GetRepeatedString));
        return write_string(load(&R::GetString, &R::GetRepeatedString));
      case Field::CPPTYPE_MESSAGE:
        need_room(0);
        return write(field.is_repeated() ? reflection.GetRepeatedMessage(message, &field, index)
                                         : reflection.GetMessage(message, &field, &types_.factory),
                     depth + 1);
    }
  }

  void write_word(std::string_view word) {
    need_room(word.size());
    to_ += word;
  }

  template <class Number>
  void write_number(Number number) {
    if (std::isnan(number)) return write_string("NaN");
    if (std::isinf(number)) return write_string(std::signbit(number) ? "-Infinity" : "Infinity");
    char digits[32];
    write_word({digits, std::to_chars(digits, digits + sizeof digits, number).ptr});
  }

  void write_enum(const Field& field, int number) {
    if (has_null_as_value(field)) return write_word("null");
    const pb::EnumValueDescriptor* value = field.enum_type()->FindValueByNumber(number);
    return value ? write_string({value->name().data(), value->name().size()}) : write_number(number);
  }

  void write_string(std::string_view text) {
    need_room(json::quoted_size(text));
    if (!json::is_utf8(text)) avro::refuse_bytes("a string is not UTF-8");
    json::append_quoted(text, to_);
  }

  void write_bytes(std::string_view bytes) {
    need_room(2 * bytes.size());
    avro::append_hex(bytes, to_ += R"("\\x)");
    to_ += '"';
  }

  Types& types_;
  Messages messages_;
  avro::Appending appending_;
  std::string& to_;
  std::size_t values_ = 0;
};

}  // namespace

void Schema::decode(std::string_view body, std::string& to) const {
  guarded(Error::Kind::bad_bytes, [&] { Decoder(*types_, to).decode(body); });
}

// A serialized message is often valid UTF-8. Then it has control characters, as the tags of its first fields and short lengths are.
bool looks_serialized(std::string_view value) {
  if (!json::is_utf8(value)) return true;
  if (!value.empty() && std::ranges::none_of(value, [](unsigned char c) { return c < ' '; })) return false;
  try {
    // A tag and a length can be JSON's white space, so a number or a string proves nothing.
    const json::Json kind = json::Document(value, avro::max_depth).root().kind;
    if (kind == json::Json::object || kind == json::Json::array) return false;
  } catch (const Error& error) {
    if (error.kind != Error::Kind::not_json) return false;
  }
  // Empty has no fields, so it takes all that is well-formed.
  return pb::Empty().ParseFromArray(value.data(), static_cast<int>(value.size()));
}

}  // namespace outbox::protobuf
