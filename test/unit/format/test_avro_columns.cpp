// The Avro codec with the schemas of others, and with derived ones.
#include <gtest/gtest.h>

#include "format/avro/schema.hpp"

namespace outbox::avro {

namespace {

using namespace std::string_literals;

std::string record_of(const std::string& type, const std::string& more = "") {
  return R"({"type":"record","name":"R","fields":[{"name":"v","type":)" + type + "}]" + more + "}";
}

// The JSON that comes back, or "refused".
std::string through(const Schema& schema, const std::string& text, bool is_key = false) try {
  std::string bytes;
  std::string json;
  is_key ? schema.encode_key(text, bytes) : schema.encode(text, bytes);
  schema.decode(bytes, json);
  return json;
} catch (const Error&) {
  return "refused";
}

std::string as_debezium(const std::string& base, const std::string& name, const std::string& json) {
  return through(Schema(R"(["null",{"type":")" + base + R"(","connect.name":"io.debezium.)" + name + "\"}]"), json);
}

TEST(AvroOfOthers, CommentsAndAByteOrderMarkAreSkipped) {
  const Schema schema(
      "\xef\xbb\xbf/* a \"licence */ {\"type\": // \"it\n\"enum\", \"name\": \"E\", /**/"
      R"("doc": "\" /*", "symbols": ["http://a"]} // the end)");
  EXPECT_EQ(through(schema, R"("http://a")"), R"("http://a")");
  EXPECT_THROW(Schema(R"("int" /* open)"), Error);
  EXPECT_THROW(Schema(R"("int" /)"), Error);
}

TEST(AvroOfOthers, TheSchemaBytesHasNoLength) {
  const Schema schema(R"("bytes")");
  std::string bytes = "frame";
  schema.encode(R"("\\x0001")", bytes);
  schema.encode_key("\\x02", bytes);
  EXPECT_EQ(bytes, "frame\0\1\2"s);
  EXPECT_EQ(through(schema, R"("\\x")"), R"("\\x")");
  EXPECT_EQ(through(schema, R"("\\x0a0b")"), R"("\\x0a0b")");
}

TEST(AvroOfOthers, OfTwoReferencedVersionsOfATypeTheFirstWins) {
  const std::vector<std::string> versions{record_of(R"("int")"), record_of(R"("string")")};
  EXPECT_EQ(through(Schema(R"("R")", versions), R"({"v":1})"), R"({"v":1})");
  EXPECT_THROW(Schema(record_of(R"("long")"), versions), Error);
}

TEST(AvroOfOthers, ABranchOfARootUnionIsChosenAndToldByItsName) {
  const auto event = [](const std::string& name, const std::string& type) {
    return R"({"type":"record","name":")" + name + R"(","fields":[{"name":"v","type":")" + type + "\"}]}";
  };
  const Schema schema("[" + event("x.A", "long") + "," + event("x.B", "long") + "," + event("A", "long") + "," +
                      event("x.Text", "string") + "]");
  const std::pair<const char*, const char*> names[] = {{"B", "x.B"}, {"x.B", "x.B"}, {"A", "A"},
                                                       {"", "x.A"},  {"y.B", "x.A"}, {"Text", "x.A"}};
  for (const auto& [header, name] : names) {
    std::string bytes;
    schema.encode(R"({"v":1})", bytes, header);
    EXPECT_EQ(bytes.substr(1), "\2");
    EXPECT_EQ(schema.name(bytes), name) << header;
  }
  EXPECT_THROW(std::ignore = schema.name("\x08"), Error);
}

TEST(AvroOfOthers, AStringTakesTheTextOfAnObjectOrAnArray) {
  const Schema schema(record_of(R"(["string","null"])"));
  EXPECT_EQ(through(schema, R"({"v": {"a": [1]}})"), R"({"v":"{\"a\": [1]}"})");
  EXPECT_EQ(through(schema, R"({"v": [1]})"), R"({"v":"[1]"})");
  EXPECT_EQ(through(schema, R"({"v": {"string": "a"}})"), R"({"v":"a"})");
  EXPECT_EQ(through(schema, R"({"v": 1})"), "refused");
  const std::string with_map =
      R"({"type":"record","name":"M","fields":[{"name":"v","type":{"type":"map","values":"int"}}]})";
  EXPECT_EQ(through(Schema("[" + record_of(R"("string")") + "," + with_map + "]"), R"({"v":{"a":1}})"),
            R"({"v":{"a":1}})");
}

TEST(AvroOfOthers, DebeziumsTypesTakeTheJsonOfColumns) {
  EXPECT_EQ(as_debezium("int", "time.Date", R"("1970-01-03")"), "2");
  EXPECT_EQ(as_debezium("int", "time.Date", "2"), "2");
  EXPECT_EQ(as_debezium("int", "time.Time", R"("00:00:01.5")"), "1500");
  EXPECT_EQ(as_debezium("long", "time.MicroTime", R"("00:00:01.5")"), "1500000");
  EXPECT_EQ(as_debezium("long", "time.Timestamp", R"("1969-12-31T23:59:59")"), "-1000");
  EXPECT_EQ(as_debezium("long", "time.MicroTimestamp", R"("2018-06-20T15:13:16.945104")"), "1529507596945104");
  EXPECT_EQ(as_debezium("long", "time.MicroTimestamp", R"("infinity")"), "9223372036825200000");
  EXPECT_EQ(as_debezium("long", "time.MicroDuration", R"("1 mon -1 days -00:00:00.000001")"), "2543399999999");
  EXPECT_EQ(as_debezium("long", "time.MicroDuration", R"("178000000 years")"), "refused");
  EXPECT_EQ(as_debezium("int", "time.MicroTime", R"("12:00:00")"), "refused");
}

TEST(AvroOfOthers, DebeziumsEnvelopeGetsItsVersion) {
  const Schema schema(R"({"type":"record","name":"Envelope","fields":[
    {"name":"j","type":["null",{"type":"string","connect.name":"io.debezium.data.Json"}]},
    {"name":"t","type":{"type":"int","connect.name":"io.debezium.time.Date"}},
    {"name":"n","type":["null",{"type":"record","name":"VariableScaleDecimal","namespace":"io.debezium.data","fields":[
      {"name":"scale","type":"int"},{"name":"value","type":"bytes"}],"connect.name":"io.debezium.data.VariableScaleDecimal"}]},
    {"name":"source","type":{"type":"record","name":"Source","namespace":"io.debezium.connector.postgresql","fields":[
      {"name":"version","type":"string"}]}}]})");
  EXPECT_EQ(through(schema, R"({"j":"a","t":0,"n":null,"source":{}})"),
            R"({"j":"\"a\"","t":0,"n":null,"source":{"version":"outbox"}})");
  EXPECT_EQ(through(schema, R"({"j":1,"t":"1970-01-02","n":-1.50,"source":{}})"),
            R"({"j":"1","t":1,"n":{"scale":2,"value":"\\xff6a"},"source":{"version":"outbox"}})");
  EXPECT_EQ(through(schema, R"({"j":"{}","t":0,"n":null,"source":{"version":"3"}})"),
            R"({"j":"{}","t":0,"n":null,"source":{"version":"3"}})");
}

TEST(AvroOfOthers, ATextKeyMayBeginWithABrace) {
  const Schema schema(record_of(R"("string")"));
  EXPECT_EQ(through(schema, "{a}", true), R"({"v":"{a}"})");
  EXPECT_EQ(through(schema, R"({"a": 1})", true), R"({"v":"{\"a\": 1}"})");
  EXPECT_EQ(through(schema, R"({"v": "a"})", true), R"({"v":"a"})");
  EXPECT_EQ(through(schema, R"({"v": 1})", true), "refused");
}

TEST(AvroOfOthers, ASymbolThatIsNoNameIsFoundOnlyByTheCheck) {
  const auto with = [](const std::string& symbol) {
    return Schema(R"({"type":"enum","name":"E","symbols":[")" + symbol + "\"]}");
  };
  EXPECT_NO_THROW(with("_grün1").check_symbols());
  EXPECT_EQ(through(with("on-hold"), R"("on-hold")"), R"("on-hold")");
  for (const char* symbol : {"on-hold", "1st", ""}) EXPECT_THROW(with(symbol).check_symbols(), Error);
}

TEST(DerivedAvro, ANumberThatAFloatWouldRoundGoesToTheOverflow) {
  const Schema schema(R"({"type":"record","name":"R","outbox.derived":"0","fields":[
    {"name":"v","type":["null","float"]},{"name":"__overflow","type":["null","string"]}]})");
  for (const char* number : {"1234567.890123", "0.100000001", "16777217", "1e-60", "1e300"})
    EXPECT_EQ(through(schema, "{\"v\":"s + number + "}"), "{\"v\":"s + number + "}");
  // The server prints the real 9e9 as 8999999000.
  for (const char* real : {"0", "0.1", "-19.90", "1234567.9", "123456790", "8999999000", "3.4028235e38", "1e-45"}) {
    std::string bytes;
    schema.encode("{\"v\":"s + real + "}", bytes);
    EXPECT_EQ(bytes.size(), 6) << real;
  }
}

TEST(DerivedAvro, AKeyOfBytesIsTakenAsItIs) {
  EXPECT_EQ(through(Schema(record_of(R"("bytes")", R"(,"outbox.derived":"0")")), "\0\xff"s, true),
            R"({"v":"\\x00ff"})");
}

TEST(DerivedAvro, TextThatIsNoJsonNeverGetsIntoTheResult) {
  const Schema schema(R"({"type":"record","name":"R","outbox.derived":"0","fields":[
    {"name":"j","type":{"type":"string","outbox.text":"json"}},{"name":"__overflow","type":["null","string"]}]})");
  std::string json;
  for (const std::string& bytes : {"\0061,2\0"s, "\0021\2\0021"s, "\0021\2\4{}"s, "\0021\4"s})
    EXPECT_THROW(schema.decode(bytes, json), Error);
  schema.decode("\0021\2\16{\"j\":2}", json);
  EXPECT_EQ(json, R"({"j":2})");
}

}  // namespace

}  // namespace outbox::avro
