// The Avro codec, without a server.
#include <gtest/gtest.h>

#include <random>

#include "format/avro/schema.hpp"
#include "sizes.hpp"

namespace outbox::avro {

namespace {

using namespace std::string_literals;

std::string avro_of(const std::string& schema, const std::string& json) {
  std::string bytes;
  Schema(schema).encode(json, bytes);
  return bytes;
}

std::string json_of(const std::string& schema, const std::string& bytes) {
  std::string json;
  Schema(schema).decode(bytes, json);
  return json;
}

// The JSON that comes back, or the error's text.
std::string back(const std::string& schema, const std::string& json) {
  try {
    return json_of(schema, avro_of(schema, json));
  } catch (const Error& error) {
    return error.what();
  }
}

template <typename Call>
bool throws(Error::Kind kind, Call call) {
  try {
    call();
  } catch (const Error& error) {
    return error.kind == kind;
  }
  return false;
}

bool misfits(const std::string& schema, const std::string& json) {
  return throws(Error::Kind::misfit, [&] { avro_of(schema, json); });
}

std::string logical(const std::string& base, const std::string& name, const std::string& more = "") {
  return R"({"name":"L","type":")" + base + R"(","logicalType":")" + name + '"' + more + "}";
}

std::string repeated(const std::string& text, int count) {
  std::string result;
  while (count-- > 0) result += text;
  return result;
}

constexpr const char* order = R"({"type":"record","name":"Order","namespace":"shop","fields":[
  {"name":"id","type":"long"}, {"name":"note","type":["null","string"],"default":null},
  {"name":"mark","type":"bytes","default":"\u00ff"},
  {"name":"items","default":[],"type":{"type":"array","items":{"type":"record","name":"Item","fields":[
    {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}}]}}}]})";

TEST(Avro, WritesTheBytesOfTheSpecification) {
  EXPECT_EQ(avro_of(R"("long")", "64"), "\x80\x01");
  EXPECT_EQ(avro_of(R"({"type":"array","items":"long"})", "[3, 27]"), "\x04\x06\x36\0"s);
  EXPECT_EQ(avro_of(R"(["null","string"])", R"("a")"), "\2\2a");
  EXPECT_EQ(json_of(R"({"type":"array","items":"long"})", "\x03\x04\x06\x36\0"s), "[3,27]");
}

TEST(Avro, FieldsComeInAnyOrderOrTakeTheirDefaults) {
  EXPECT_EQ(back(order, R"({"note":"\ud83d\ude00\n","id":1e3})"),
            R"({"id":1000,"note":"😀\n","mark":"\\xff","items":[]})");
}

TEST(Avro, AMisfitNamesThePathAndBothTypes) {
  EXPECT_EQ(back(order, R"({"id":1,"items":[{"price":1},{"price":"abc"}]})"),
            R"($.items[1].price: expected a decimal(9, 2), found a string)");
  EXPECT_EQ(back(order, R"({"id":1,"note":5})"), "$.note: expected null or a string, found a number");
  for (const char* json : {"{}", R"({"id":1.5})", R"({"id":1,"id":1})", R"({"id":1,"x":1})", R"({"id":1e19})"}) {
    EXPECT_TRUE(misfits(order, json)) << json;
  }
}

TEST(Avro, AMisfitQuotesValuesAndKeysOnlyForWhoPassedThem) {
  const auto texts = [](const std::string& schema, const char* json) {
    try {
      avro_of(schema, json);
    } catch (const Error& error) {
      return std::pair<std::string, std::string>(error.what(), error.with_values);
    }
    return std::pair<std::string, std::string>();
  };
  const std::string map = R"({"type":"map","values":"int"})";
  const std::tuple<std::string, const char*, const char*> cases[] = {
      {order, R"({"id":"4711"})", "$.id: expected a long, found a string"},
      {order, R"({"id":0.4711})", "$.id: expected a long, found a number"},
      {order, R"({"id":[4711]})", "$.id: expected a long, found an array"},
      {order, R"({"id":{"4711":1}})", "$.id: expected a long, found an object"},
      {order, R"({"4711":1})", "$.*: expected a field of a record shop.Order, found an unknown one"},
      {map, R"({"4711":true})", "$.*: expected an int, found a boolean"},
      {map, R"({"4711":1,"4711":1})", "$.*: expected once, found twice"}};
  for (const auto& [schema, json, expected] : cases) {
    const auto [what, with_values] = texts(schema, json);
    EXPECT_EQ(what, expected);
    EXPECT_NE(with_values.find("4711"), std::string::npos) << with_values;
  }
}

TEST(Avro, RefusesWhatIsNoJson) {
  for (const char* json : {"", "01", "[1,]", R"({"a":1,})", "1 2", R"("\ud800")", "\"\xc0\x80\"", "\"a"}) {
    EXPECT_TRUE(throws(Error::Kind::not_json, [&] { avro_of(R"("string")", json); })) << json;
  }
}

TEST(Avro, NumbersAreExactOrNearest) {
  const auto decimal = logical("fixed", "decimal", R"(,"size":4,"precision":9,"scale":2)");
  EXPECT_EQ(avro_of(decimal, "-1.28"), "\xff\xff\xff\x80");
  EXPECT_EQ(back(decimal, R"("0.050")"), "0.05");
  EXPECT_TRUE(misfits(decimal, "0.001"));
  EXPECT_TRUE(misfits(decimal, "1e7"));
  EXPECT_EQ(back(logical("bytes", "big-decimal"), repeated("9", 1000)), repeated("9", 1000));
  EXPECT_TRUE(throws(Error::Kind::limit, [] { avro_of(logical("bytes", "big-decimal"), "1e1000"); }));
  EXPECT_EQ(back(R"("float")", "1e-60"), "0");
  EXPECT_EQ(back(R"("double")", "5e-324"), "5e-324");
  EXPECT_EQ(back(R"("float")", R"("-Infinity")"), R"("-Infinity")");
  EXPECT_TRUE(misfits(R"("float")", "1e60"));
}

TEST(Avro, TimesAreAsPostgresPrintsThem) {
  const auto millis = logical("long", "timestamp-millis");
  EXPECT_EQ(back(millis, R"("2026-12-26 14:00:00.123456+01")"), R"("2026-12-26T13:00:00.123+00:00")");
  EXPECT_EQ(back(millis, "-1"), R"("1969-12-31T23:59:59.999+00:00")");
  EXPECT_TRUE(misfits(millis, R"("2026-12-26T14:00:00")"));
  EXPECT_TRUE(misfits(logical("long", "local-timestamp-micros"), R"("2026-12-26T14:00:00Z")"));
  EXPECT_EQ(back(logical("int", "date"), R"("0044-03-15 BC")"), R"("0044-03-15 BC")");
  EXPECT_TRUE(misfits(logical("int", "date"), R"("2026-02-29")"));
  EXPECT_TRUE(misfits(logical("int", "time-millis"), R"("10:00:00.0001")"));
  EXPECT_EQ(back(logical("fixed", "duration", R"(,"size":12)"), R"("P14M3DT4H5M6.7S")"),
            R"("1 year 2 mons 3 days 04:05:06.7")");
  EXPECT_EQ(back(logical("string", "date"), R"("invalid, so a string")"), R"("invalid, so a string")");
}

TEST(Avro, TheCalendarHasAllYearsOfPostgres) {
  const auto date = logical("int", "date");
  for (const auto& [days, text] : {std::pair("-2440588", R"("4714-11-24 BC")"),
                                   {"-2440550", R"("4713-01-01 BC")"},
                                   {"-719469", R"("0001-02-29 BC")"},
                                   {"-719162", R"("0001-01-01")"},
                                   {"2932897", R"("10000-01-01")"},
                                   {"2145042905", R"("5874897-12-31")"}}) {
    EXPECT_EQ(avro_of(date, text), avro_of(date, days)) << text;
  }
  for (const auto* text : {R"("4713-01-01 BC")", R"("0001-02-29 BC")", R"("40000-02-29")", R"("5874897-12-31")"})
    EXPECT_EQ(back(date, text), text);
  for (const auto* text :
       {R"("40100-02-29")", R"("2026-04-31")", R"("2026-00-01")", R"("2026-01-00")", R"("0000-01-01")"})
    EXPECT_TRUE(misfits(date, text)) << text;
}

TEST(Avro, AUnionTakesTheBestFit) {
  EXPECT_EQ(avro_of(R"(["double","long","int"])", "1"), "\4\2");
  EXPECT_EQ(avro_of(R"(["double","long","int"])", R"({"long":1})"), "\2\2");
  EXPECT_EQ(back(R"(["float","double"])", "0.123456789012"), "0.123456789012");
}

TEST(Avro, NestedUnionsTakeNoExponentialTime) {
  const std::string schema = R"({"type":"record","name":"A","fields":[{"name":"n","type":["null","A",
    {"type":"record","name":"B","fields":[{"name":"n","type":["null","A","B"]},{"name":"v","type":"string"}]}]},
    {"name":"v","type":"int"}]})";
  const auto json = repeated(R"({"n":)", 91) + "null" + repeated(R"(,"v":"x"})", 90) + R"(,"v":1})";
  EXPECT_EQ(back(schema, json), json);
  EXPECT_TRUE(misfits(schema, repeated(R"({"n":)", 90) + "true" + repeated("}", 90)));
}

TEST(Avro, AKeyIsTextWhereTheSchemaWantsAString) {
  const auto key = [](const char* schema, const char* text) {
    std::string bytes;
    Schema(schema).encode_key(text, bytes);
    return json_of(schema, bytes);
  };
  EXPECT_EQ(key(R"("string")", "42"), R"("42")");
  EXPECT_EQ(key(R"("string")", R"("a")"), R"("\"a\"")");
  EXPECT_EQ(key(R"({"type":"record","name":"Key","fields":[{"name":"id","type":"int"}]})", "7"), R"({"id":7})");
  EXPECT_EQ(key(R"(["null","string"])", "null"), R"("null")");
  EXPECT_EQ(key(R"("long")", "42"), "42");
}

TEST(Avro, SchemasUseReferencesAndAreChecked) {
  const std::string referenced[] = {order};
  EXPECT_NO_THROW(Schema(R"(["null","shop.Item"])", referenced));
  for (const char* schema : {R"("shop.Item")", "{", R"(["int","int"])", R"([["int"]])", R"({"type":"array"})"}) {
    EXPECT_TRUE(throws(Error::Kind::bad_schema, [&] { return Schema(schema); })) << schema;
  }
}

TEST(Avro, DepthsCountsAndLengthsHaveLimits) {
  const std::string endless = R"({"type":"record","name":"R","fields":[{"name":"r","type":"R","default":{}}]})";
  EXPECT_TRUE(throws(Error::Kind::limit, [&] { json_of(endless, ""); }));
  EXPECT_TRUE(throws(Error::Kind::limit, [&] { avro_of(endless, "{}"); }));
  const auto deep = repeated(R"({"type":"array","items":)", 101) + R"("int")" + repeated("}", 101);
  EXPECT_TRUE(throws(Error::Kind::limit, [&] { return Schema(deep); }));
  const auto many = avro_of(R"("long")", "1e12");
  EXPECT_TRUE(throws(Error::Kind::limit, [&] { json_of(R"({"type":"array","items":"null"})", many); }));
  EXPECT_TRUE(throws(Error::Kind::bad_bytes, [&] { json_of(R"({"type":"array","items":"int"})", many); }));
  for (const auto& bytes : {many, "\2\xff"s, "\2ab"s, "\1"s}) {
    EXPECT_TRUE(throws(Error::Kind::bad_bytes, [&] { json_of(R"("string")", bytes); }));
  }
}

TEST(Avro, MutatedBytesGiveJsonOrAnErrorAndNothingHalfWritten) {
  const Schema schema(order);
  const auto good = avro_of(order, R"({"id":7,"note":"héllo","items":[{"price":1.5},{"price":-300}]})");
  std::mt19937 random(outbox::test::seed());
  int decoded = 0;
  for (int i = 0; i < 5000; ++i) {
    auto bytes = good;
    for (auto n = random() % 3 + 1; n > 0; --n) bytes[random() % bytes.size()] = static_cast<char>(random());
    std::string json;
    try {
      schema.decode(bytes, json);
      ++decoded;
      EXPECT_EQ(back(order, json), json);
    } catch (const Error&) {
      EXPECT_EQ(json, "");
    }
  }
  EXPECT_GT(decoded, 100);
}

}  // namespace

}  // namespace outbox::avro
