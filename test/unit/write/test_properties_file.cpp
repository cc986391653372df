// The escapes of a Java properties file.
#include <gtest/gtest.h>

#include "write/config/options/properties_file.hpp"

namespace outbox::config {
namespace {

TEST(PropertiesFile, UnicodeEscapesBecomeUtf8) {
  EXPECT_EQ(read_properties(R"(a=\u0041\u00e9\u20AC0\uD83D\uDE00\t\u0022\\u0041)").at(0).value, "Aé€0😀\t\"\\u0041");
}

TEST(PropertiesFile, AUnicodeEscapeThatIsNoCharacterIsAProblem) {
  for (const std::string escape : {R"(\u)", R"(\u004)", R"(\u00g1)", R"(\u0000)", R"(\uD83D)", R"(\uDE00)",
                                   R"(\uD83D\u0041)", R"(\u0041\u)", R"(\u41"")"})
    EXPECT_NE(read_properties("a=" + escape).at(0).problem, nullptr) << escape;
}

}  // namespace
}  // namespace outbox::config
