// Reads the shape of a type from the catalogs. C++ code.
#include "base/pg/error.hpp"
#include "table/mirror/literal.hpp"

namespace outbox::mirror {

namespace {

// Server code. `type` is no domain.
Shape::Kind kind_of(Oid type) {
  using Kind = Shape::Kind;
  if (type == INT2OID || type == INT4OID || type == INT8OID) return Kind::integer;
  if (type == NUMERICOID || type == CASHOID) return Kind::decimal;
  if (type == JSONOID || type == JSONBOID) return Kind::json;
  if (type == BYTEAOID) return Kind::bytea;
  if (type == POINTOID) return Kind::point;
  if (type_is_rowtype(type)) return Kind::composite;
  if (get_array_type(get_element_type(type)) == type) return Kind::array;
  char category = 0;
  bool preferred = false;
  get_type_category_preferred(type, &category, &preferred);
  if (category == TYPCATEGORY_DATETIME || category == TYPCATEGORY_TIMESPAN) return Kind::time;
  if (category == TYPCATEGORY_STRING) return Kind::text;
  if (category == TYPCATEGORY_BITSTRING) return Kind::bit;
  const std::string_view name = format_type_be_qualified(type);
  return name.ends_with(".hstore") ? Kind::hstore : Kind::other;
}

Shape::Rounds rounding_of(Oid type, int32 typmod) {
  using Rounds = Shape::Rounds;
  if (type == NUMERICOID && typmod >= VARHDRSZ) return Rounds::to_scale;
  if (type == CASHOID) return Rounds::to_cents;
  if (type == FLOAT4OID) return Rounds::to_float;
  if (type == FLOAT8OID) return Rounds::to_double;
  if (type == DATEOID) return Rounds::to_days;
  const bool has_seconds = type == TIMESTAMPOID || type == TIMESTAMPTZOID || type == TIMEOID || type == TIMETZOID;
  return has_seconds && typmod >= 0 && typmod < MAX_TIMESTAMP_PRECISION ? Rounds::to_places_of_seconds : Rounds::never;
}

}  // namespace

Shape Shape::of(Oid type, int32 typmod) {
  Shape shape;
  pg::call([&] {
    type = getBaseTypeAndTypmod(type, &typmod);
    shape.kind = kind_of(type);
  });
  shape.rounds = rounding_of(type, typmod);
  // The scale of a numeric is a signed number of 11 bits.
  if (shape.rounds == Rounds::to_scale) shape.scale = (((typmod - VARHDRSZ) & 0x7ff) ^ 0x400) - 0x400;
  if (shape.rounds == Rounds::to_places_of_seconds) shape.scale = typmod;
  if (type == VARCHAROID && typmod > VARHDRSZ) shape.length = typmod - VARHDRSZ;
  shape.ignores_zone = type == TIMESTAMPOID;
  if (type == BOXOID) shape.delimiter = ';';
  if (shape.kind == Kind::array) shape.parts.push_back(of(pg::call([type] { return get_element_type(type); }), typmod));
  if (shape.kind != Kind::composite) return shape;
  // ALTER TYPE does not lock the table, and must not change the attributes under a batch.
  TupleDesc desc = pg::call([type] {
    LockRelationOid(get_typ_typrelid(type), AccessShareLock);
    return lookup_rowtype_tupdesc_copy(type, -1);
  });
  for (int i = 0; i < desc->natts; i++) {
    const FormData_pg_attribute* attribute = TupleDescAttr(desc, i);
    if (attribute->attisdropped) continue;
    const char* name = NameStr(attribute->attname);
    shape.parts.emplace_back(of(attribute->atttypid, attribute->atttypmod)).name =
        pg::call([name] { return pg_server_to_any(name, static_cast<int>(strlen(name)), PG_UTF8); });
  }
  return shape;
}

}  // namespace outbox::mirror
