#include "format/avro/column.hpp"

#include "format/avro/scalar.hpp"

namespace outbox::avro {

namespace {

struct Moment {
  std::string_view name;
  Logical logical;
  int scale;
};

constexpr Moment moments[] = {{"io.debezium.time.Date", Logical::date, 0},
                              {"io.debezium.time.Time", Logical::time, 3},
                              {"io.debezium.time.MicroTime", Logical::time, 6},
                              {"io.debezium.time.NanoTime", Logical::time, 9},
                              {"io.debezium.time.Timestamp", Logical::local_timestamp, 3},
                              {"io.debezium.time.MicroTimestamp", Logical::local_timestamp, 6},
                              {"io.debezium.time.NanoTimestamp", Logical::local_timestamp, 9},
                              {"org.apache.kafka.connect.data.Timestamp", Logical::local_timestamp, 3}};

// The numbers for the infinities are those that src/table/mirror/debezium.cpp reads.
std::optional<std::int64_t> number_of(std::string_view name, std::string_view text) {
  if (name == "io.debezium.time.MicroDuration") return read_microseconds(text);
  const auto* moment = std::ranges::find(moments, name, &Moment::name);
  if (moment == std::end(moments)) return std::nullopt;
  const bool is_date = moment->logical == Logical::date;
  if (moment->logical != Logical::time && text == "infinity") return is_date ? 2146033979 : 9223372036825200000;
  if (moment->logical != Logical::time && text == "-infinity") return is_date ? -2147472691 : -9223372036832400000;
  Type unit;
  unit.logical = moment->logical;
  unit.scale = moment->scale;
  return read_moment(unit, text);
}

bool put_scale_and_value(const Type& type, const Value& value, std::string& to) {
  const auto number = read_number(value.text);
  if (!number || type.fields.size() != 2 || type.fields[0].type->base != Base::int32 ||
      type.fields[1].type->base != Base::bytes)
    return false;
  put_long(number->written_scale, to);
  put_bytes(unscaled_bytes(*number, number->written_scale), to);
  return true;
}

}  // namespace

bool put_converted(const Type& type, const Value& value, std::string& to) {
  if (type.connect_name == "io.debezium.data.VariableScaleDecimal") return put_scale_and_value(type, value, to);
  if (type.base == Base::string && type.logical == Logical::none) {
    const bool is_container = value.kind == Json::object || value.kind == Json::array;
    return (is_container || type.connect_name == "io.debezium.data.Json") && put_json(value, to);
  }
  const auto number = value.kind == Json::string ? number_of(type.connect_name, value.text) : std::nullopt;
  if (!number || (type.base != Base::int64 && (type.base != Base::int32 || !std::in_range<std::int32_t>(*number))))
    return false;
  put_long(*number, to);
  return true;
}

const Value* missing_value(const Type& record, const Field& field) {
  static constexpr Value version{"outbox", Json::string};
  return field.name == "version" && record.name == "io.debezium.connector.postgresql.Source" ? &version : nullptr;
}

}  // namespace outbox::avro
