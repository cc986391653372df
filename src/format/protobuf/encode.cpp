// Fills a message from JSON, and has libprotobuf serialize it. libprotobuf's own JSON parser is used only for some well-known types,
// because it rounds 64-bit numbers that have a point or an exponent, and its errors quote values.
#include <google/protobuf/util/json_util.h>
#include <google/protobuf/wrappers.pb.h>

#include "format/avro/decimal.hpp"
#include "format/avro/logical.hpp"
#include "format/protobuf/types.hpp"

namespace outbox::protobuf {

namespace {

using json::Json;
using json::Value;
using Field = pb::FieldDescriptor;

// A number may also be written as a string.
template <class Number>
std::optional<Number> number_in(const Value& json) {
  Number number = 0;
  const char* end = json.text.data() + json.text.size();
  const auto read = std::from_chars(json.text.data(), end, number);
  if (read.ec == std::errc() && read.ptr == end) return number;
  if constexpr (std::is_integral_v<Number>) {
    const auto exact = avro::exact_integer(json.text);
    if (exact && std::in_range<Number>(*exact)) return static_cast<Number>(*exact);
  }
  return std::nullopt;
}

std::optional<int> enum_in(const Value& json, const Field& field) {
  if (json.kind == Json::null && has_null_as_value(field)) return 0;
  const pb::EnumDescriptor& type = *field.enum_type();
  const auto* named = json.kind == Json::string ? type.FindValueByName(std::string(json.text)) : nullptr;
  const std::optional<int> number = named ? named->number() : number_in<int>(json);
  return number && (is_open_enum(field) || type.FindValueByNumber(*number)) ? number : std::nullopt;
}

// libprotobuf's functions for this are slow, or fail a check if an offset moves the time out of the years 1 to 9999.
bool read_timestamp(pb::Message& message, std::string_view text) {
  avro::Type whole_seconds;
  whole_seconds.logical = avro::Logical::timestamp;
  const std::optional<std::int64_t> seconds = avro::read_moment(whole_seconds, text);
  if (!seconds || *seconds < -62'135'596'800 || *seconds > 253'402'300'799) return false;
  std::string_view fraction = text.substr(std::min(text.find('.'), text.size() - 1) + 1);
  std::string nanos(avro::take_digits(fraction));
  nanos.resize(9, '0');
  message.GetReflection()->SetInt64(&message, message.GetDescriptor()->field(0), *seconds);
  message.GetReflection()->SetInt32(&message, message.GetDescriptor()->field(1), std::stoi(nanos));
  return true;
}

bool read_string_as(pb::Message& message, const Value& json) {
  if (json.kind != Json::string) return false;
  if (well_known(*message.GetDescriptor()) == pb::Descriptor::WELLKNOWNTYPE_TIMESTAMP)
    return read_timestamp(message, json.text);
  std::string quoted;
  json::append_quoted(json.text, quoted);
  return pb::util::JsonStringToMessage(quoted, &message).ok();
}

// Bytes are written as a bytea is, or in base64 as in Protobuf's own JSON.
std::optional<std::string> string_in(const Value& json, const Field& field) {
  if (json.kind != Json::string) return std::nullopt;
  if (field.type() == Field::TYPE_STRING) return std::string(json.text);
  pb::BytesValue bytes;
  const bool fits = json.text.starts_with("\\x") ? avro::read_hex(json.text.substr(2), *bytes.mutable_value())
                                                 : read_string_as(bytes, json);
  return fits ? std::optional(bytes.value()) : std::nullopt;
}

const Field* field_named(const pb::Descriptor& type, std::string_view name) {
  if (const Field* field = type.FindFieldByName(std::string(name))) return field;
  for (int i = 0; i < type.field_count(); i++)
    if (type.field(i)->json_name() == name) return type.field(i);
  return nullptr;
}

// True for a JSON object with one member that is a field of `type`.
bool names_field(std::string_view text, const pb::Descriptor& type) {
  if (!text.starts_with('{')) return false;
  try {
    const json::Document json(text, avro::max_depth);
    return json.root().count == 1 && field_named(type, json.root().first()->text) != nullptr;
  } catch (const Error&) {
    return false;
  }
}

// Lives for one call.
class Encoder {
 public:
  Encoder(Types& types, const pb::Descriptor& type) : types_(types), messages_(types), root_(messages_.make(type)) {}

  void encode(const Value& json, std::string& to) {
    fill(root_, json, 0);
    serialize(root_, to);
  }
  void encode_only_field(std::string_view text, std::string& to) {
    set(root_, *root_.GetDescriptor()->field(0), {text, Json::string}, 0);
    serialize(root_, to);
  }

 private:
  struct Step {
    std::string_view name;
    int index = -1;
    bool is_data = false;  // The name is not the schema's: it is the key of a map, or an unknown field.
  };

  [[noreturn]] void refuse(const std::string& expected, const std::string& found, const std::string& quoted) const {
    std::string hidden = "$";
    std::string shown = "$";
    for (const Step& step : path_) {
      const std::string text = step.index < 0 ? "." + json::clipped(step.name) : "[" + std::to_string(step.index) + "]";
      hidden += step.is_data ? ".*" : text;
      shown += text;
    }
    const std::string words = ": expected " + expected + ", found ";
    throw Error(Error::Kind::misfit, hidden + words + found, shown + words + quoted);
  }
  [[noreturn]] void refuse(const std::string& expected, const char* found) const { refuse(expected, found, found); }
  [[noreturn]] void refuse(const std::string& expected, const Value& found) const {
    constexpr const char* kinds[] = {"null", "a boolean", "a number", "a string", "an array", "an object"};
    refuse(expected, kinds[static_cast<int>(found.kind)],
           found.kind == Json::string ? json::in_quotes(found.text) : json::clipped(found.text));
  }

  static void serialize(const pb::Message& message, std::string& to) {
    if (!message.AppendPartialToString(&to) || to.size() > json::max_bytes)
      json::exceed("the encoded value is larger than 256 MB");
  }

  void fill(pb::Message& message, const Value& json, int depth) {
    avro::check_depth(depth);
    // The positions in google.protobuf.Value, by the kind of a JSON value.
    constexpr int field_of_value[] = {0, 3, 1, 2, 5, 4};
    const pb::Descriptor& type = *message.GetDescriptor();
    const auto kind = well_known(type);
    if (kind == pb::Descriptor::WELLKNOWNTYPE_ANY && json.kind == Json::object && json.member("@type"))
      pack(message, json, depth);
    else if (kind == pb::Descriptor::WELLKNOWNTYPE_UNSPECIFIED || kind == pb::Descriptor::WELLKNOWNTYPE_ANY)
      fill_fields(message, json, depth);
    else if (kind == pb::Descriptor::WELLKNOWNTYPE_VALUE)
      set(message, *type.field(field_of_value[static_cast<int>(json.kind)]), json, depth);
    else if (!is_written_as_string(kind))
      set(message, *type.field(0), json, depth);
    else if (!read_string_as(message, json))
      refuse("a value of " + name_of(type), json);
  }

  void fill_fields(pb::Message& message, const Value& json, int depth, const Value* type_url = nullptr) {
    const pb::Descriptor& type = *message.GetDescriptor();
    const pb::Reflection& reflection = *message.GetReflection();
    if (json.kind != Json::object) refuse("a message " + name_of(type), json);
    std::vector<bool> seen(type.field_count());
    for (const Value* key = json.first(); key != json.next(); key = key->next()->next()) {
      const Value& value = *key->next();
      if (&value == type_url) continue;
      const Field* field = field_named(type, key->text);
      path_.push_back({.name = key->text, .is_data = !field});
      if (!field) refuse("a field of the message " + name_of(type), "an unknown one");
      if (seen[field->index()]) refuse("once", "twice");
      seen[field->index()] = true;
      if (value.kind != Json::null || (has_null_as_value(*field) && !field->is_repeated())) {
        const pb::OneofDescriptor* oneof = field->real_containing_oneof();
        if (oneof && reflection.HasOneof(message, oneof))
          refuse("one field of the oneof " + std::string(oneof->name()), "two");
        set(message, *field, value, depth);
      }
      path_.pop_back();
    }
    for (int i = 0; i < type.field_count(); i++)
      if (type.field(i)->is_required() && !reflection.HasField(message, type.field(i)))
        refuse("the required field " + std::string(type.field(i)->name()), "nothing");
  }

  void pack(pb::Message& any, const Value& json, int depth) {
    const Value& url = *json.member("@type");
    pb::Message* packed = url.kind == Json::string ? messages_.make(url.text) : nullptr;
    if (!packed) refuse("the URL of a message of the schema as \"@type\"", url);
    if (well_known(*packed->GetDescriptor()) == pb::Descriptor::WELLKNOWNTYPE_UNSPECIFIED)
      fill_fields(*packed, json, depth + 1, &url);
    else if (json.count == 2 && json.member("value"))
      fill(*packed, *json.member("value"), depth + 1);
    else
      refuse("\"@type\" and \"value\"", "other members");
    std::string bytes;
    serialize(*packed, bytes);
    Messages::spend(bytes.size());
    put(any, *any.GetDescriptor()->field(0), url, depth);
    any.GetReflection()->SetString(&any, any.GetDescriptor()->field(1), std::move(bytes));
  }

  void set(pb::Message& message, const Field& field, const Value& json, int depth) {
    if (!field.is_repeated()) return put(message, field, json, depth);
    if (json.kind != (field.is_map() ? Json::object : Json::array)) refuse(field.is_map() ? "a map" : "an array", json);
    int index = 0;
    for (const Value* element = json.first(); element != json.next(); element = element->next()) {
      path_.push_back({element->text, field.is_map() ? -1 : index++, field.is_map()});
      if (field.is_map()) {
        pb::Message& entry = *message.GetReflection()->AddMessage(&message, &field, &types_.factory);
        put(entry, *field.message_type()->field(0), *element, depth + 1);
        element = element->next();
        put(entry, *field.message_type()->field(1), *element, depth + 1);
      } else {
        put(message, field, *element, depth);
      }
      path_.pop_back();
    }
  }

  // Sets a field, or adds an element to a repeated one.
  void put(pb::Message& message, const Field& field, const Value& json, int depth) {
    using R = pb::Reflection;
    using SetString = void (R::*)(pb::Message*, const Field*, std::string) const;  // It has overloads.
    Messages::spend();
    const R& reflection = *message.GetReflection();
    const auto store = [&](auto set, auto add, auto value) {
      if (!value)
        refuse("a value of " + (field.enum_type() ? name_of(*field.enum_type()) : std::string(field.type_name())),
               json);
      (reflection.*(field.is_repeated() ? add : set))(&message, &field, std::move(*value));
    };
    const bool is_boolean = json.text == "true" || json.text == "false";
    switch (field.cpp_type()) {
      case Field::CPPTYPE_INT32:
        return store(&R::SetInt32, &R::AddInt32, number_in<std::int32_t>(json));
      case Field::CPPTYPE_INT64:
        return store(&R::SetInt64, &R::AddInt64, number_in<std::int64_t>(json));
      case Field::CPPTYPE_UINT32:
        return store(&R::SetUInt32, &R::AddUInt32, number_in<std::uint32_t>(json));
      case Field::CPPTYPE_UINT64:
        return store(&R::SetUInt64, &R::AddUInt64, number_in<std::uint64_t>(json));
      case Field::CPPTYPE_FLOAT:
        return store(&R::SetFloat, &R::AddFloat, number_in<float>(json));
      case Field::CPPTYPE_DOUBLE:
        return store(&R::SetDouble, &R::AddDouble, number_in<double>(json));
      case Field::CPPTYPE_BOOL:
        return store(&R::SetBool, &R::AddBool, is_boolean ? std::optional(json.text == "true") : std::nullopt);
      case Field::CPPTYPE_ENUM:
        return store(&R::SetEnumValue, &R::AddEnumValue, enum_in(json, field));
      case Field::CPPTYPE_STRING:
        return store(static_cast<SetString>(&R::SetString), &R::AddString, string_in(json, field));
      case Field::CPPTYPE_MESSAGE:
        return fill(field.is_repeated() ? *reflection.AddMessage(&message, &field, &types_.factory)
                                        : *reflection.MutableMessage(&message, &field, &types_.factory),
                    json, depth + 1);
    }
  }

  Types& types_;
  Messages messages_;
  pb::Message& root_;
  std::vector<Step> path_;
};

}  // namespace

void Schema::encode(std::string_view message, std::string_view json, std::string& to) const {
  const json::Document document(json, avro::max_depth);
  append_indexes(message, to);
  guarded(Error::Kind::misfit, [&] { Encoder(*types_, types_->named(message)).encode(document.root(), to); });
}

void Schema::encode_key(std::string_view message, std::string_view text, std::string& to) const {
  const pb::Descriptor& type = types_->named(message);
  if (type.field_count() != 1 || names_field(text, type)) return encode(message, text, to);
  if (!json::is_utf8(text)) throw Error(Error::Kind::not_json, "the key is not UTF-8");
  append_indexes(message, to);
  guarded(Error::Kind::misfit, [&] { Encoder(*types_, type).encode_only_field(text, to); });
}

}  // namespace outbox::protobuf
