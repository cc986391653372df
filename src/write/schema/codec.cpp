#include "write/schema/codec.hpp"

#include <optional>
#include <vector>

#include "base/pg/postgres.hpp"
#include "format/json/json.hpp"
#include "format/protobuf/schema.hpp"

namespace outbox::schema {

namespace {

// A schema, or the error that each use of it raises.
template <class Schema>
class Parsed {
 public:
  template <class References>
  Parsed(std::string_view text, const References& references) {
    try {
      schema_.emplace(text, references);
    } catch (const json::Error& error) {
      using enum json::Error::Kind;
      why_not_.emplace(error.kind == limit || error.kind == unsupported ? error.kind : bad_schema, error.what());
    }
  }
  [[nodiscard]] bool is_usable() const { return schema_.has_value(); }
  [[nodiscard]] const json::Error* why_unusable() const { return why_not_ ? &*why_not_ : nullptr; }
  const Schema* operator->() const {
    if (!schema_) throw json::Error(*why_unusable());
    return &*schema_;
  }

 private:
  std::optional<Schema> schema_;
  std::optional<json::Error> why_not_;
};

class AvroCodec final : public Codec {
 public:
  explicit AvroCodec(std::span<const std::string_view> texts)
      : schema_(texts[0], std::vector<std::string>(texts.begin() + 1, texts.end())) {}
  void encode(Part part, std::string_view value, Form /*form*/, std::string_view message,
              std::string& to) const override {
    if (part == Part::key)
      schema_->encode_key(value, to);
    else
      schema_->encode(value, to, message);
  }
  void decode(std::string_view body, std::string& to) const override { schema_->decode(body, to); }
  [[nodiscard]] std::string name(std::string_view body) const override { return schema_->name(body); }
  [[nodiscard]] bool is_union() const override { return schema_.is_usable() && schema_->is_union(); }
  [[nodiscard]] bool takes_bytes_as_key() const override {
    return schema_.is_usable() && schema_->takes_bytes_as_key();
  }
  [[nodiscard]] const json::Error* why_unusable() const override { return schema_.why_unusable(); }
  [[nodiscard]] std::string check(std::string_view message) const override {
    schema_->check_symbols();
    return Codec::check(message);
  }

 private:
  Parsed<avro::Schema> schema_;
};

class JsonCodec final : public Codec {
 public:
  explicit JsonCodec(std::string_view text) {
    try {
      const json::Document schema(text, 1000);
      const json::Value* title = schema.root().kind == json::Json::object ? schema.root().member("title") : nullptr;
      if (title && title->kind == json::Json::string) title_ = title->text;
    } catch (const json::Error&) {
      // Values are not checked against the schema, so it is of use without a title.
      title_.clear();
    }
  }
  void encode(Part /*part*/, std::string_view value, Form /*form*/, std::string_view /*message*/,
              std::string& to) const override {
    to.append(value);
  }
  void decode(std::string_view body, std::string& to) const override { to.append(body); }
  [[nodiscard]] std::string name(std::string_view /*body*/) const override { return title_; }

 private:
  std::string title_;
};

class ProtobufCodec final : public Codec {
 public:
  explicit ProtobufCodec(std::span<const std::string_view> texts) : schema_(texts[0], texts.subspan(1)) {}
  // No message of Protobuf begins with a zero byte, so this one has its frame.
  [[nodiscard]] bool is_encoded(std::string_view value, Form form) const override {
    return form != Form::text && value.starts_with('\0');
  }
  void encode(Part part, std::string_view value, Form form, std::string_view message, std::string& to) const override {
    if (form == Form::text || (form == Form::unknown && !protobuf::looks_serialized(value)))
      return part == Part::key ? schema_->encode_key(message, value, to) : schema_->encode(message, value, to);
    // The first message needs no parsed schema. Version 0.3 stored schemas without their imports.
    if (message.empty())
      to.push_back('\0');
    else
      schema_->append_indexes(message, to);
    to.append(value);
  }
  void decode(std::string_view body, std::string& to) const override { schema_->decode(body, to); }
  [[nodiscard]] std::string name(std::string_view body) const override { return schema_->name_in(body); }
  [[nodiscard]] const json::Error* why_unusable() const override { return schema_.why_unusable(); }
  [[nodiscard]] std::string check(std::string_view message) const override { return schema_->full_name(message); }

 private:
  Parsed<protobuf::Schema> schema_;
};

}  // namespace

bool Codec::is_encoded(std::string_view value, Form form) const {
  return form == Form::bytes ||
         (form == Form::unknown && !pg_verify_mbstr(PG_UTF8, value.data(), static_cast<int>(value.size()), true));
}

std::string Codec::check(std::string_view message) const {
  if (!message.empty()) throw json::Error(json::Error::Kind::bad_schema, "only a Protobuf schema has messages");
  return name({});
}

std::unique_ptr<const Codec> make_codec(std::string_view kind, std::span<const std::string_view> texts) {
  if (kind == "AVRO") return std::make_unique<AvroCodec>(texts);
  if (kind == "PROTOBUF") return std::make_unique<ProtobufCodec>(texts);
  return std::make_unique<JsonCodec>(texts[0]);
}

}  // namespace outbox::schema
