// Walks a type over bytes that are not trusted, and writes the JSON that the encoder reads.
#include <bit>
#include <cmath>
#include <set>

#include "format/avro/decimal.hpp"
#include "format/avro/logical.hpp"
#include "format/avro/wire.hpp"

namespace outbox::avro {

namespace {

// Lives for one call.
class Decoder {
 public:
  Decoder(std::string_view bytes, std::string& to) : reader_{bytes}, appending_(to), to_(to) {}

  void all(const Type& type) {
    // Confluent's serializers write the value of the schema "bytes" without its length.
    if (type.base == Base::bytes)
      binary(type, reader_.take(reader_.rest.size()));
    else
      value(type, 0);
    need_room(0);
    if (!reader_.rest.empty()) refuse_bytes("bytes are left behind the value: " + std::to_string(reader_.rest.size()));
    appending_.keep = true;
  }

 private:
  void need_room(std::size_t size) const {
    if (to_.size() - appending_.start + size > max_bytes) exceed("the JSON would be larger than 256 MB");
  }

  void need_values(std::uint64_t count) const {
    if (count > max_values - values_) exceed("the JSON would have more than 2 million values");
  }

  void value(const Type& declared, int depth) {
    need_values(1);
    ++values_;
    need_room(0);
    const Type& type = declared.base == Base::choice ? *pick(declared.branches, "branch") : declared;
    switch (type.base) {
      case Base::boolean:
        return boolean();
      case Base::int32:
        return integer(type, reader_.take_int());
      case Base::int64:
        return integer(type, reader_.take_long());
      case Base::float32:
        return floating(std::bit_cast<float>(static_cast<std::uint32_t>(reader_.take_little_endian(4))));
      case Base::float64:
        return floating(std::bit_cast<double>(reader_.take_little_endian(8)));
      case Base::bytes:
        return binary(type, reader_.take_bytes());
      case Base::fixed:
        return binary(type, reader_.take(type.size));
      case Base::string:
        return type.text == Text::plain ? string(reader_.take_bytes()) : json(type, reader_.take_bytes());
      case Base::enumeration:
        return string(pick(type.symbols, "symbol"));
      case Base::record:
        return record(type, depth);
      case Base::array:
      case Base::map:
        return blocks(type, depth);
      default:
        to_ += "null";
    }
  }

  template <typename Item>
  Item pick(const std::vector<Item>& items, const std::string& what) {
    const auto index = reader_.take_long();
    if (static_cast<std::uint64_t>(index) >= items.size()) {
      refuse_bytes("the schema has no " + what + " number " + std::to_string(index));
    }
    return items[index];
  }

  void boolean() {
    const auto byte = reader_.take_little_endian(1);
    if (byte > 1) refuse_bytes("a boolean is neither 0 nor 1");
    to_ += byte == 1 ? "true" : "false";
  }

  template <typename Arithmetic>
  void digits(Arithmetic number) {
    char buffer[32];
    to_.append(buffer, std::to_chars(buffer, buffer + sizeof buffer, number).ptr - buffer);
  }

  void integer(const Type& type, std::int64_t number) {
    if (type.logical == Logical::none || !append_moment(type, number, to_)) digits(number);
  }

  template <typename Float>
  void floating(Float number) {
    if (std::isfinite(number)) return digits(number);
    if (std::isnan(number)) return string("NaN");
    string(number < 0 ? "-Infinity" : "Infinity");
  }

  void string(std::string_view text) {
    need_room(quoted_size(text));
    if (!is_utf8(text)) refuse_bytes("a string is not UTF-8");
    append_quoted(text, to_);
  }

  // The caller gets no JSON that was not checked.
  static void read_json(std::string_view text, std::optional<Document>& document) try {
    document.emplace(text, 2 * max_depth);
  } catch (const Error& error) {
    if (error.kind != Error::Kind::not_json) throw;
    refuse_bytes("a string that stands for JSON has other text");
  }

  void json(const Type& type, std::string_view text) {
    if (type.text == Text::number && is_special_number(text)) return string(text);
    need_room(text.size());
    std::optional<Document> document;
    read_json(text, document);
    need_values(document->root().extent / 2);
    values_ += document->root().extent / 2;
    to_ += document->root().kind == Json::string ? text : document->root().text;
  }

  // Writes the record that begins at `start` anew, with the members of __overflow in place of their null fields.
  void merge_overflow(std::size_t start) {
    std::optional<Document> overflow;
    read_json(reader_.take_bytes(), overflow);
    const Value& more = overflow->root();
    if (more.kind != Json::object || more.count == 0) refuse_bytes("__overflow is not a JSON object with members");
    std::string merged;
    std::set<std::string_view> names;
    for (const Value* name = more.first(); name != more.next(); name = name->next()->next()) {
      names.insert(name->text);
      append_member(*name, merged);
    }
    const Document fields(std::string_view(to_).substr(start), 3 * max_depth);
    for (const Value* name = fields.root().first(); name != fields.root().next(); name = name->next()->next())
      if (!names.contains(name->text)) append_member(*name, merged);
    to_.replace(start, std::string::npos, merged += '}');
  }

  void binary(const Type& type, std::string_view bytes) {
    if (type.logical == Logical::decimal) return append_decimal(bytes, type.scale, to_);
    if (type.logical == Logical::uuid) return append_uuid(bytes, to_);
    if (type.logical == Logical::duration) return append_duration(bytes, to_);
    if (type.logical == Logical::big_decimal) {
      Reader inner{bytes};
      const auto unscaled = inner.take_bytes();
      append_decimal(unscaled, inner.take_int(), to_);
      if (!inner.rest.empty()) refuse_bytes("bytes are left behind a big-decimal");
      return;
    }
    need_room(2 * bytes.size());
    append_hex(bytes, to_ += R"("\\x)");
    to_ += '"';
  }

  void record(const Type& type, int depth) {
    check_depth(depth);
    const auto start = to_.size();
    to_ += '{';
    for (const Field& field : type.fields) {
      if (&field != type.fields.data()) to_ += ',';
      to_ += field.key;
      value(*field.type, depth + 1);
    }
    to_ += '}';
    const auto branch = type.has_overflow ? reader_.take_long() : 0;
    if (branch != 0 && branch != 1) refuse_bytes("the schema has no branch number " + std::to_string(branch));
    if (branch == 1) merge_overflow(start);
  }

  void blocks(const Type& type, int depth) {
    check_depth(depth);
    to_ += type.base == Base::map ? '{' : '[';
    const auto start = to_.size();
    for (auto count = reader_.take_long(); count != 0; count = reader_.take_long()) {
      // A negative count is followed by the size of its block.
      const auto size = count < 0 ? reader_.take_long() : 0;
      const auto before = reader_.rest.size();
      if (static_cast<std::uint64_t>(size) > before) refuse_bytes("a block is larger than the bytes that are left");
      items(type, count < 0 ? 0 - static_cast<std::uint64_t>(count) : count, start, depth);
      if (count < 0 && before - reader_.rest.size() != static_cast<std::size_t>(size)) {
        refuse_bytes("a block does not have the size that it states");
      }
    }
    to_ += type.base == Base::map ? '}' : ']';
  }

  void items(const Type& type, std::uint64_t count, std::size_t start, int depth) {
    const bool map = type.base == Base::map;
    if ((map || !type.items->empty) && count > reader_.rest.size()) {
      refuse_bytes("a block has more items than there are bytes left");
    }
    need_values(count);
    for (; count > 0; --count) {
      if (to_.size() != start) to_ += ',';
      if (map) {
        string(reader_.take_bytes());
        to_ += ':';
      }
      value(*type.items, depth + 1);
    }
  }

  Reader reader_;
  Appending appending_;
  std::string& to_;
  std::size_t values_ = 0;
};

}  // namespace

void Schema::decode(std::string_view bytes, std::string& to) const { Decoder(bytes, to).all(*types_->root); }

}  // namespace outbox::avro
