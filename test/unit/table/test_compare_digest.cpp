// Which rows and records count as equal in outbox.verify_table().
#include <gtest/gtest.h>

#include "table/compare/digest.hpp"

namespace outbox::compare {
namespace {

std::optional<std::uint64_t> digest(std::string_view json) { return Digest({{"\"a\""}, {"\"b\""}}).of(json); }

TEST(Digest, IgnoresOrderSpacesNullsTrailingZerosAndOtherFields) {
  EXPECT_EQ(digest(R"({"a":1.5,"b":"x"})"), digest(R"( { "gone" : {"a":[2]}, "b" : "x" , "a" : 1.50 } )"));
  EXPECT_EQ(digest(R"({"a":100})"), digest(R"({"a":100.00,"b":null})"));
  EXPECT_EQ(digest("{}"), digest(R"({"a":null})"));
}

TEST(Digest, TellsValuesApart) {
  const char* rows[] = {
      R"({"a":1,"b":2})",      R"({"a":2,"b":1})",   R"({"a":1})",         R"({"b":1})",          R"({"a":10})",
      R"({"a":"1"})",          R"({"a":"null"})",    R"({"a":"1.0"})",     R"({"a":1.5e+10})",    R"({"a":1.5e+100})",
      R"({"a":"\",\"b\":2"})", R"({"a":{"b":"}"}})", R"({"a":{"b":"]"}})", R"({"a":"\\","b":2})", "{}"};
  for (const char* one : rows) {
    ASSERT_TRUE(digest(one)) << one;
    for (const char* other : rows) EXPECT_EQ(digest(one) == digest(other), one == other) << one << " and " << other;
  }
}

TEST(Digest, TellsNullFromAbsentWhereACopyWould) {
  const Digest of_row({{"\"a\"", true}, {"\"b\""}});
  EXPECT_NE(of_row.of(R"({"a":null})"), of_row.of("{}"));
  EXPECT_NE(of_row.of(R"({"b":null})", R"(["b"])"), of_row.of(R"({"b":null})"));
  EXPECT_NE(of_row.of(R"({"a":null})", R"(["a"])"), of_row.of(R"({"a":null})"));
  EXPECT_EQ(of_row.of(R"({"b":null,"gone":null})", R"(["gone"])"), of_row.of("{}"));
}

TEST(Digest, HasNoneForAnObjectThatIsCutShort) {
  const std::string_view whole = R"({"a":"x\"y","b":[1,{"c":2}]})";
  for (std::size_t size = 0; size < whole.size(); size++) EXPECT_FALSE(digest(whole.substr(0, size))) << size;
  EXPECT_FALSE(digest("[1]"));
}

TEST(Digest, FindsOnlyAMemberOfTheTopLevel) {
  EXPECT_EQ(member_of(R"({"before":{"after":1},"after":{"id":2},"op":"u"})", "\"after\""), R"({"id":2})");
  EXPECT_FALSE(member_of(R"({"before":{"after":1}})", "\"after\""));
}

TEST(OlderRows, GetPresentNamesAndTheValuesOfLaterColumns) {
  const OlderRows rows(mirror::Description::parse(
      R"({"columns": [{"name": "a", "former": ["x", "y"], "absent": "7"}, {"name": "b", "absent": "null"}]})"));
  const auto today = [&rows](const char* json, const char* json_nulls = "") {
    const OlderRows::Row row = rows.of_today(json, json_nulls).value_or(OlderRows::Row{"as it is", ""});
    return row.json + row.json_nulls;
  };
  EXPECT_EQ(today(R"({"x":1,"b":2,"gone":3})"), R"({"a":1,"b":2})");
  EXPECT_EQ(today(R"({"y":null,"b":2})"), R"({"a":null,"b":2})");
  EXPECT_EQ(today(R"({"y":null,"b":2})", R"(["y"])"), R"({"a":null,"b":2}"a")");
  EXPECT_EQ(today("{}"), R"({"a":7,"b":null}"b")");
  EXPECT_EQ(today(R"({"a":null,"b":null})"), "as it is");
  EXPECT_EQ(today(R"({"x":)"), "as it is");
}

}  // namespace
}  // namespace outbox::compare
