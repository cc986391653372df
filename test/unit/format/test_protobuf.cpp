// The Protobuf codec, without a server.
#include <google/protobuf/stubs/common.h>
#include <gtest/gtest.h>

#include "format/avro/schema.hpp"
#include "format/protobuf/schema.hpp"

namespace outbox::protobuf {

namespace {

using namespace std::string_literals;
using json::Error;

std::string proto3(const std::string& fields, const std::string& more = "") {
  std::string text = "syntax = 'proto3'; package p;";
  for (const char* name : {"any", "duration", "field_mask", "struct", "timestamp", "wrappers"})
    text += "import 'google/protobuf/"s + name + ".proto';";
  return text + "message M {" + fields + "}" + more;
}

std::string body_of(const std::string& schema, const std::string& json, const std::string& message = "") {
  std::string body;
  Schema(schema).encode(message, json, body);
  return body;
}

std::string json_of(const std::string& schema, const std::string& body) {
  std::string json;
  Schema(schema).decode(body, json);
  return json;
}

template <class Call>
Error error_of(Call call) {
  try {
    call();
  } catch (const Error& error) {
    return error;
  }
  ADD_FAILURE() << "nothing was thrown";
  return {Error::Kind::not_json, ""};
}

// The JSON that comes back, or the error's text.
std::string back(const std::string& schema, const std::string& json) {
  try {
    return json_of(schema, body_of(schema, json));
  } catch (const Error& error) {
    return error.what();
  }
}

// The same for the value of a field of this type.
std::string value_back(const std::string& type, const std::string& json) {
  const std::string whole = back(proto3(type + " v = 1;", "enum E { A = 0; B = 1; }"), "{\"v\":" + json + "}");
  return whole.starts_with("{\"v\":") ? whole.substr(5, whole.size() - 6) : whole;
}

std::string times(int count, const std::string& text) {
  std::string all;
  for (int i = 0; i < count; i++) all += text;
  return all;
}

std::string field_of(char tag, const std::string& bytes) {
  std::string field(1, tag);
  std::size_t size = bytes.size();
  for (; size >= 0x80; size >>= 7) field += static_cast<char>(size | 0x80);
  return field + static_cast<char>(size) + bytes;
}

TEST(Protobuf, ValuesComeBackAsTheyWereWritten) {
  const std::pair<const char*, const char*> values[] = {
      {"int64", "-9223372036854775808"},
      {"uint64", "18446744073709551615"},
      {"sfixed32", "-2147483648"},
      {"float", "0.1"},
      {"double", R"("NaN")"},
      {"float", R"("-Infinity")"},
      {"bytes", R"("\\x00ff")"},
      {"string", R"("a\"é")"},
      {"E", R"("B")"},
      {"E", "7"},
      {"repeated bool", "[true,false]"},
      {"map<bool, E>", R"({"false":"A","true":"B"})"},
      {"map<sint64, bytes>", R"({"-9007199254740993":"\\x"})"},
      {"optional int32", "0"},
      {"optional int32", "null"},
      {"google.protobuf.UInt64Value", "0"},
      {"google.protobuf.Timestamp", R"("0001-01-01T00:00:00.000000001Z")"},
      {"google.protobuf.Duration", R"("-0.500s")"},
      {"google.protobuf.FieldMask", R"("a.bC,d")"},
      {"google.protobuf.Struct", R"({"a":[1.5,null,{"b":"c"},true,[]]})"},
      {"google.protobuf.Any", R"({"@type":"x/p.M","v":{"@type":"x/google.protobuf.Duration","value":"1s"}})"},
      {"google.protobuf.Any", R"({"type_url":"x/unknown.Type","value":"\\x0801"})"}};
  for (const auto& [type, json] : values) EXPECT_EQ(value_back(type, json), json) << type;
}

TEST(Protobuf, OtherFormsOfAValueAreReadExactly) {
  EXPECT_EQ(value_back("int64", "9007199254740993.0"), "9007199254740993");
  EXPECT_EQ(value_back("uint64", R"("18446744073709551615")"), "18446744073709551615");
  EXPECT_EQ(value_back("bytes", R"("AP8=")"), R"("\\x00ff")");
  EXPECT_EQ(value_back("E", "1"), R"("B")");
  EXPECT_EQ(value_back("int32", "null"), "0");
  EXPECT_EQ(value_back("google.protobuf.Timestamp", R"("2026-03-01T12:30:00.25+01:00")"),
            R"("2026-03-01T11:30:00.250Z")");
}

TEST(Protobuf, WhatAFieldCannotHoldIsAMisfit) {
  const std::pair<const char*, const char*> values[] = {{"int32", "2147483648"},
                                                        {"int64", "1.5"},
                                                        {"uint64", "-1"},
                                                        {"uint32", "true"},
                                                        {"float", "1e39"},
                                                        {"bool", "1"},
                                                        {"string", "7"},
                                                        {"bytes", R"("\\x0")"},
                                                        {"bytes", R"("*")"},
                                                        {"E", R"("C")"},
                                                        {"M", "[]"},
                                                        {"repeated int32", "1"},
                                                        {"repeated M", "[null]"},
                                                        {"map<int32, int32>", R"({"a":1})"},
                                                        {"map<string, int32>", R"({"a":null})"},
                                                        {"google.protobuf.Timestamp", R"("2026-03-01T12:30:00")"},
                                                        {"google.protobuf.Timestamp", R"("infinity")"},
                                                        {"google.protobuf.Timestamp", R"("0001-01-01T00:00:00+01:00")"},
                                                        {"google.protobuf.Any", R"({"@type":"x/p.N"})"}};
  for (const auto& [type, json] : values) EXPECT_TRUE(value_back(type, json).starts_with("$.v")) << type << ' ' << json;
}

TEST(Protobuf, FieldsHaveTwoNamesAndAreWrittenOutWithTheirOwn) {
  const std::string schema =
      proto3("int32 order_id = 1; bool b = 2 [json_name = 'B']; oneof o { int32 x = 3; M y = 4; }");
  EXPECT_EQ(back(schema, "{}"), R"({"order_id":0,"b":false,"x":null,"y":null})");
  EXPECT_EQ(back(schema, R"({"orderId":1,"B":true,"x":0,"y":null})"), R"({"order_id":1,"b":true,"x":0,"y":null})");
  EXPECT_EQ(back(schema, R"({"orderId":1,"order_id":2})"), "$.order_id: expected once, found twice");
  EXPECT_EQ(back(schema, R"({"x":1,"y":{}})"), "$.y: expected one field of the oneof o, found two");
  EXPECT_EQ(body_of(schema, R"({"x":0,"b":false,"order_id":1})"), "\0\x08\1\x18\0"s);
}

TEST(Protobuf, Proto2HasRequiredFieldsDefaultsGroupsAndClosedEnums) {
  const std::string schema = R"(message M { required int32 r = 1; optional int32 d = 2 [default = 5]; optional E e = 3;
    repeated group G = 4 { optional string s = 1; } enum E { A = 1; } })";
  EXPECT_EQ(back(schema, R"({"r":0,"g":[{"s":"a"}]})"), R"({"r":0,"d":5,"e":null,"g":[{"s":"a"}]})");
  EXPECT_EQ(back(schema, "{}"), "$: expected the required field r, found nothing");
  EXPECT_EQ(back(schema, R"({"r":0,"e":2})"), "$.e: expected a value of M.E, found a number");
  EXPECT_STREQ(error_of([&] { json_of(schema, "\0\x23\x0a\1\xff\x24"s); }).what(), "a string is not UTF-8");
}

TEST(Protobuf, OnlyTheCallerIsShownValuesAndKeys) {
  const std::string schema = proto3("map<string, M> m = 1; repeated int32 n = 2;");
  const Error misfit = error_of([&] { body_of(schema, R"({"m":{"secret":{"n":[1,"hidden"]}}})"); });
  EXPECT_EQ(misfit.kind, Error::Kind::misfit);
  EXPECT_STREQ(misfit.what(), "$.m.*.n[1]: expected a value of int32, found a string");
  EXPECT_EQ(misfit.with_values, R"($.m.secret.n[1]: expected a value of int32, found "hidden")");
  EXPECT_EQ(back(schema, R"({"secret":1})"), "$.*: expected a field of the message p.M, found an unknown one");
}

TEST(Protobuf, TheIndexesAreThePathToTheMessageInZigzag) {
  std::string others = R"(message N { repeated MEntry m = 1;
    message MEntry { option map_entry = true; int32 key = 1; int32 value = 2; } message O {} })";
  for (int i = 2; i <= 64; i++) others += "message M" + std::to_string(i) + "{}";
  const std::string text = proto3("message Inner {}", others);
  const Schema schema(text);
  const std::pair<const char*, std::string> paths[] = {
      {"p.M", "\0"s}, {"p.N", "\2\2"}, {"p.M.Inner", "\4\0\0"s}, {"p.N.O", "\4\2\2"}, {"p.M64", "\2\x80\1"}};
  for (const auto& [name, indexes] : paths) {
    EXPECT_EQ(body_of(text, "{}", name), indexes);
    EXPECT_EQ(schema.name_in(indexes), name);
  }
  EXPECT_EQ(schema.name_in("\2\0"s), "p.M");
  for (const std::string& bad : {""s, "\1\1"s, "\2"s, "\2\x82\1"s, "\4\2\0"s, "\xfe\xff\xff\xff\x7f"s})
    EXPECT_EQ(error_of([&] { return schema.name_in(bad); }).kind, Error::Kind::bad_bytes);
  for (const char* bad : {"M", "p.N.MEntry", "google.protobuf.Any"})
    EXPECT_EQ(error_of([&] { return schema.full_name(bad); }).kind, Error::Kind::bad_schema);
}

TEST(Protobuf, AMessageBesideAMapIsNotWrittenAndIsReadOnlyByAnIndexThatCannotMeanAnother) {
  for (const char* fields :
       {"map<int32, int32> m = 1; message A {} message B {}", "message A {} message B {} map<int32, int32> m = 1;"}) {
    const Schema schema(proto3(fields));
    EXPECT_EQ(schema.name_in("\4\0\0"s), "p.M.A");
    EXPECT_EQ(schema.name_in("\4\0\4"s), "p.M.B");
    for (const std::string& bad : {"\4\0\2"s, "\4\0\6"s})
      EXPECT_EQ(error_of([&] { return schema.name_in(bad); }).kind, Error::Kind::bad_bytes);
    EXPECT_TRUE(error_of([&] { return schema.full_name("p.M.B"); }).with_values.ends_with("at the top level"));
  }
}

TEST(Protobuf, CustomOptionsAreIgnoredAndOthersHold) {
  const std::string schema = proto3(R"(option (m) = 1; enum E { A = 0 [(e).f = 1]; }
    repeated int32 n = 1 [(secret) = {type: "SECRET"}, packed = false, (rule) = {string: [{min_len: 1}, {max_len: 3}]}];)");
  EXPECT_EQ(body_of(schema, R"({"n":[7]})"), "\0\x08\7"s);
}

TEST(Protobuf, OptionsThatChangeNoEncodingAreIgnoredWhetherOrNotTheLibraryKnowsThem) {
  for (const char* options : {"debug_redact = true", "retention = RETENTION_SOURCE, targets = TARGET_TYPE_FIELD",
                              "ctype = CORD", "ctype = STRING_PIECE", "weak = true", "of_a_later_version = 1"})
    EXPECT_EQ(back(proto3("repeated bytes v = 1 ["s + options + "];"), R"({"v":["\\x00"]})"), R"({"v":["\\x00"]})")
        << options;
  const std::string schema = proto3("M m = 1 [lazy = true]; E e = 2;", R"(option php_generic_services = true;
    enum E { option allow_alias = true; A = 0 [debug_redact = true]; B = 0; })");
  EXPECT_EQ(back(schema, R"({"m":{"e":"B"}})"), R"({"m":{"m":null,"e":"A"},"e":"A"})");
}

TEST(Protobuf, AMapMayBeWrittenAsItsEntryButNotAsAGroup) {
  const std::string entry = "{ option map_entry = true; optional int32 key = 1; optional int32 value = 2; }";
  EXPECT_EQ(back("message M { repeated XEntry x = 1; message XEntry " + entry + "}", R"({"x":{"1":2}})"),
            R"({"x":{"1":2}})");
  EXPECT_EQ(error_of([&] { Schema{"message M { repeated group X = 1 " + entry + "}"}; }).kind, Error::Kind::bad_schema);
}

TEST(Protobuf, APathOfAFieldMaskCannotEndItsString) {
  const std::string mask = field_of('\n', R"(a_b","n":"7)") + field_of('\n', "c");
  EXPECT_EQ(json_of(proto3("google.protobuf.FieldMask m = 1;"), '\0' + field_of('\n', mask)),
            R"({"m":"aB\",\"n\":\"7,c"})");
}

TEST(Protobuf, ExtensionsAreSkipped) {
  const std::string schema = R"(message M { optional int32 n = 1; extensions 2 to 9 [verification = UNVERIFIED]; }
    extend M { optional M m = 2; } service S { rpc Call(M) returns (M); })";
  EXPECT_EQ(json_of(schema, "\0\x08\7\x12\2\x08\1"s), R"({"n":7})");
}

TEST(Protobuf, ATextMayBeginWithAByteOrderMark) {
  EXPECT_EQ(back("\xef\xbb\xbf" + proto3("int32 n = 1;"), R"({"n":1})"), R"({"n":1})");
}

TEST(Protobuf, AnEditionIsUsedIfTheLibraryHasItAndElseNamedAsTheCause) {
  const std::string text = R"(// A comment.
    edition = "2023"; import "google/protobuf/java_features.proto"; import "google/protobuf/cpp_features.proto";
    option features.enum_type = CLOSED; option features.(pb.java).legacy_closed_enum = true;
    message M { int32 a = 1; int32 b = 2 [features.field_presence = IMPLICIT];
      repeated int32 c = 3 [features = {repeated_field_encoding: EXPANDED}]; M d = 4 [features.message_encoding = DELIMITED];
      E e = 5; repeated bytes f = 6 [features.(pb.cpp).string_type = CORD]; enum E { A = 1; } })";
  const std::string descriptor = "IgMKAU1iCGVkaXRpb25zcOgH";  // of the edition 2023, with an empty message
  if (GOOGLE_PROTOBUF_VERSION >= 5027000) {
    EXPECT_EQ(body_of(text, R"({"a":0,"b":0,"c":[7],"d":{}})"), "\0\x08\0\x18\7\x23\x24"s);
    EXPECT_EQ(back(text, R"({"f":["\\x00"]})"), R"({"a":null,"b":0,"c":[],"d":null,"e":null,"f":["\\x00"]})");
    EXPECT_EQ(back(text, R"({"e":2})"), "$.e: expected a value of M.E, found a number");
    EXPECT_EQ(back(descriptor, "{}"), "{}");
  } else {
    EXPECT_EQ(error_of([&] { Schema{text}; }).kind, Error::Kind::unsupported);
    EXPECT_EQ(error_of([&] { Schema{descriptor}; }).kind, Error::Kind::unsupported);
  }
  const Error later = error_of([] { Schema{"edition = '2999'; message M {}"}; });
  EXPECT_EQ(later.kind, Error::Kind::unsupported);
  EXPECT_TRUE(later.with_values.starts_with(
      "the schema is written in the Protobuf edition \"2999\", and outbox was built with libprotobuf "));
}

TEST(Protobuf, AFileMayBeImportedTwice) {
  const std::string import =
      "b.proto\0import 'google/type/money.proto'; import 'google/type/money.proto'; import public 'google/type/date.proto';"s;
  const std::string_view imports[] = {import};
  EXPECT_EQ(Schema("import 'b.proto'; message M { optional google.type.Date d = 1; }", imports).full_name(""), "M");
}

TEST(Protobuf, ASchemaMayBeADescriptorInBase64) {
  EXPECT_EQ(back("Ig4KAU0SCQoBbhgBIAEoBQ==", R"({"n":1})"), R"({"n":1})");
  // Each repetition is a message "Many1".
  EXPECT_EQ(error_of([] { Schema{times(2001, "IgcKBU1hbnkx")}; }).kind, Error::Kind::limit);
}

TEST(Protobuf, AKeyOfOneFieldTakesTheTextOfItsValue) {
  const auto key_of = [](const std::string& fields, std::string_view text) {
    std::string body;
    Schema(proto3(fields)).encode_key("", text, body);
    return body;
  };
  EXPECT_EQ(key_of("int64 id = 1;", "7"), "\0\x08\7"s);
  EXPECT_EQ(key_of("int64 id = 1;", R"({"id": 7})"), "\0\x08\7"s);
  EXPECT_EQ(key_of("string id = 1;", "7"), "\0\n\0017"s);
  EXPECT_EQ(key_of("string id = 1;", "{}"), "\0\n\2{}"s);
  EXPECT_EQ(key_of("string id = 1;", R"({"a":1})"), "\0\n\7{\"a\":1}"s);
  EXPECT_EQ(error_of([&] { key_of("int64 a = 1; int64 b = 2;", "7"); }).kind, Error::Kind::misfit);
}

TEST(Protobuf, TextIsToldFromASerializedMessage) {
  for (const std::string& bytes :
       {""s, "\x08\1"s, "\n\n1234567890"s, "\x20\x80\1"s, "\n$0189f7e2-5c1a-7b3e-9d40-6f2a8c1e4b57"s})
    EXPECT_TRUE(looks_serialized(bytes)) << bytes;
  for (const std::string& text : {"84"s, "1234567890"s, "abc"s, "7\n"s, "hi"s, "two\nlines"s, "{\n\"a\": 1"s,
                                  "\n{" + std::string(122, ' ') + "}"})
    EXPECT_FALSE(looks_serialized(text)) << text;
}

TEST(Protobuf, ImportsComeFromReferencesOrAreBuiltIn) {
  const std::string text = R"(syntax = "proto3"; import "b.proto"; import "confluent/meta.proto";
    message M { B b = 1 [(confluent.field_meta) = {doc: "d", params: [{key: "k", value: "v"}], tags: ["PII"]}]; })";
  const std::string import =
      "b.proto\0syntax = 'proto3'; import 'google/type/date.proto'; message B { google.type.Date d = 1; }"s;
  const std::string_view imports[] = {import};
  std::string json;
  Schema(text, imports).decode("\0\n\4\n\2\x18\7"s, json);
  EXPECT_EQ(json, R"({"b":{"d":{"year":0,"month":0,"day":7}}})");
  EXPECT_STREQ(error_of([&] { Schema{text}; }).what(), "the schema has no reference for its import \"b.proto\"");
  const std::string cycle = "b.proto\0import 'b.proto';"s;
  const std::string_view cycles[] = {cycle};
  EXPECT_EQ(error_of([&] { Schema(text, cycles); }).kind, Error::Kind::limit);
}

TEST(Protobuf, AMessageThatOnlyHasTheNameOfAWellKnownTypeIsPlain) {
  EXPECT_EQ(back("package google.protobuf; message Value { optional int32 n = 1; }", R"({"n":1})"), R"({"n":1})");
}

TEST(Protobuf, BadSchemasAreRefusedAndNothingGoesToStderr) {
  testing::internal::CaptureStderr();
  for (const char* text :
       {"", "message M {", "message M { optional N n = 1; }", "enum E { A = 0; }", R"({"type":"int"})"})
    EXPECT_EQ(error_of([&] { Schema{text}; }).kind, Error::Kind::bad_schema) << text;
  EXPECT_EQ(error_of([] { json_of(proto3("string s = 1;"), "\0\n\1\xff"s); }).kind, Error::Kind::bad_bytes);
  EXPECT_EQ(testing::internal::GetCapturedStderr(), "");
}

TEST(Protobuf, DepthIsLimitedInSchemasJsonAndBytes) {
  std::string chain;
  for (int i = 0; i < 2001; i++)
    chain += "message M" + std::to_string(i) + "{ optional M" + std::to_string(i + 1) + " m = 1; }";
  for (const std::string& text : {times(1000, "message M {"), times(100'000, "{>"),
                                  "option (o) = {" + times(100'000, "a <"), chain, "option (o)" + times(100'000, ".a")})
    EXPECT_EQ(error_of([&] { Schema{text}; }).kind, Error::Kind::limit);

  const std::string schema = proto3("M m = 1; google.protobuf.Any a = 2; google.protobuf.Value v = 3;");
  EXPECT_EQ(error_of([&] { body_of(schema, times(100'000, "{\"m\":")); }).kind, Error::Kind::limit);
  // An array in a Value takes two messages, and no consumer would parse so many.
  EXPECT_EQ(error_of([&] { body_of(schema, "{\"v\":" + times(60, "[") + times(60, "]") + "}"); }).kind,
            Error::Kind::limit);
  std::string messages;
  std::string anys;
  for (int i = 0; i < 1000; i++) {
    messages = field_of('\n', messages);
    anys = field_of('\n', "/google.protobuf.Any") + field_of('\x12', anys);
  }
  EXPECT_EQ(error_of([&] { json_of(schema, '\0' + messages); }).kind, Error::Kind::bad_bytes);
  EXPECT_EQ(error_of([&] { json_of(schema, '\0' + times(100'000, "\x7b")); }).kind, Error::Kind::bad_bytes);
  EXPECT_EQ(error_of([&] { json_of(schema, '\0' + field_of('\x12', anys)); }).kind, Error::Kind::limit);
}

TEST(Protobuf, TheLongestChainOfMessagesIsUsed) {
  std::string chain = "message M1999 {}";
  for (int i = 0; i < 1999; i++)
    chain += "message M" + std::to_string(i) + "{ optional M" + std::to_string(i + 1) + " m = 1; }";
  std::string json;
  Schema(chain).decode("\2\2\n\0"s, json);
  EXPECT_EQ(json, R"({"m":{"m":null}})");
}

// The field with the number 1 is declared last, so it lies at the end of the message in memory.
TEST(Protobuf, TheLastFieldOfAWideMessageIsReadOrTheSchemaIsRefused) {
  const auto wide = [](int count, const std::string& type) {
    std::string fields;
    for (int i = 2; i < 2 + count; i++) fields += type + " f" + std::to_string(i) + " = " + std::to_string(i) + ";";
    return proto3(fields + "int32 n = 1;");
  };
  for (const std::string& text : {wide(1999, "repeated string"), wide(399, "map<string, M>")})
    EXPECT_TRUE(json_of(text, "\0\x08\7"s).ends_with(R"("n":7})"));
  for (const std::string& text : {wide(5000, "repeated string"), wide(1500, "map<string, M>")}) {
    if (GOOGLE_PROTOBUF_VERSION >= 4022000)
      EXPECT_EQ(error_of([&] { Schema{text}; }).kind, Error::Kind::limit);
    else
      EXPECT_TRUE(json_of(text, "\0\x08\7"s).ends_with(R"("n":7})"));
  }
}

TEST(Protobuf, FewBytesDoNotBecomeHugeMessagesOrJson) {
  std::string wide = "repeated M m = 1;";
  for (int i = 2; i < 1000; i++) wide += "repeated int64 f" + std::to_string(i) + " = " + std::to_string(i) + ";";
  const char* too_much = "the message would take more than 256 MB of memory";
  EXPECT_STREQ(error_of([&] { json_of(proto3(wide), '\0' + times(100'000, "\n\0"s)); }).what(), too_much);
  const std::string long_name = proto3("repeated M " + std::string(20'000, 'm') + " = 1;");
  EXPECT_STREQ(error_of([&] { json_of(long_name, '\0' + times(15'000, "\n\0"s)); }).what(),
               "the JSON would be larger than 256 MB");
}

}  // namespace

}  // namespace outbox::protobuf
