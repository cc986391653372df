// The options of logins with tokens, and the tokens that need no network.
#include <gtest/gtest.h>

#include <filesystem>
#include <fstream>
#include <random>

#include "base/kafka/login/aws.hpp"
#include "base/kafka/login/oauth.hpp"
#include "base/kafka/login/text.hpp"
#include "base/kafka/login/token_provider.hpp"

namespace outbox::kafka {
namespace {

using namespace std::chrono_literals;

const WallClock::time_point ten_o_clock{1'798'279'200s};  // 2026-12-26T10:00:00Z

std::vector<Property> with(const char* mechanism, std::vector<Property> more) {
  more.insert(more.end(), {{"security.protocol", "SASL_SSL"}, {"sasl.mechanism", mechanism}});
  return more;
}

// The addresses are those that aws-msk-iam-sasl-signer-python 1.0.2 makes for these keys at that time, but for the user agent.
TEST(Login, TheTokenForMskIsThatOfTheSignerOfAws) {
  const std::string first =
      "https://kafka.eu-central-1.amazonaws.com/"
      "?Action=kafka-cluster%3AConnect&X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential="
      "AKIDEXAMPLE%2F20261226%2Feu-central-1%2Fkafka-cluster%2Faws4_request&X-Amz-Date=20261226T100000Z&X-Amz-Expires="
      "900&"
      "X-Amz-SignedHeaders=host";
  AwsKeys keys{"AKIDEXAMPLE", "wJalr/K7MDENG+EXAMPLEKEY", ""};
  const Token permanent = sign_msk_token(keys, "eu-central-1", ten_o_clock);
  EXPECT_EQ(
      from_base64url(permanent.value),
      first + "&X-Amz-Signature=16bd8de6e9542d67e8ab7c0eaf82fc52ad0b55f1755830e910db0f5437970abe&User-Agent=outbox");
  EXPECT_EQ(permanent.expires_at, ten_o_clock + 900s);

  keys.session_token = "a/b+c= d~";
  keys.expires_at = parse_utc("2026-12-26T10:01:00.123Z");
  const Token temporary = sign_msk_token(keys, "eu-central-1", ten_o_clock);
  EXPECT_EQ(from_base64url(temporary.value),
            first +
                "&X-Amz-Security-Token=a%2Fb%2Bc%3D%20d~"
                "&X-Amz-Signature=aeab6d0d4e0e8967a63864e8519692e84955299239755870639ab27204cd7277&User-Agent=outbox");
  EXPECT_EQ(temporary.expires_at, ten_o_clock + 60s);
}

TEST(Login, Base64urlHasNoPaddingAndNoSlash) {
  for (const auto& [bytes, text] :
       {std::pair{"", ""}, {"f", "Zg"}, {"fo", "Zm8"}, {"foo", "Zm9v"}, {"\xfb\xff", "-_8"}}) {
    EXPECT_EQ(base64url(bytes), text);
    EXPECT_EQ(from_base64url(text), bytes);
  }
}

TEST(Login, TheRegionComesFromTheNamesOfTheBrokersUnlessItIsGiven) {
  const auto region = [](const char* brokers) {
    return Login(with("AWS_MSK_IAM", {{"bootstrap.servers", brokers}}), {}).aws_region();
  };
  EXPECT_EQ(region("b-1.shop.a1b2c3.c2.kafka.eu-central-1.amazonaws.com:9098,b-2.x:9098"), "eu-central-1");
  EXPECT_EQ(region("boot-a1b2c3.c1.kafka-serverless.us-east-1.amazonaws.com:9098"), "us-east-1");
  EXPECT_EQ(region("b-1.shop.a1b2c3.c2.kafka.cn-north-1.amazonaws.com.cn:9098"), "cn-north-1");
  EXPECT_EQ(region("kafka.internal:9098"), "");
  EXPECT_EQ(Login(with("AWS_MSK_IAM", {{"aws.region", "eu-west-1"}}), {}).aws_region(), "eu-west-1");
}

TEST(Login, WhatIsLackingIsNamed) {
  const auto error = [](const std::vector<Property>& properties) { return Login(properties, {}).error(); };
  const auto npos = std::string::npos;
  EXPECT_NE(error(with("AWS_MSK_IAM", {})).find("aws.access.key.id"), npos);
  EXPECT_NE(error(with("AWS_MSK_IAM", {{"aws.credentials", "instance"}})).find("aws.region"), npos);
  EXPECT_NE(error(with("OAUTHBEARER", {{"sasl.oauthbearer.method", "oidc"}})).find("token.endpoint.url"), npos);
  EXPECT_NE(error({{"sasl.mechanism", "OAUTHBEARER"}, {"sasl.oauthbearer.token.file", "/t"}}).find("security.protocol"),
            npos);
  EXPECT_NE(error(with("OAUTHBEARER", {{"sasl.oauthbearer.token.file", "/t"}, {"sasl.oauthbearer.extensions", "a"}}))
                .find("name=value"),
            npos);
  EXPECT_EQ(error(with("PLAIN", {})), "");
}

TEST(Login, LibrdkafkaSeesNoneOfOurOptionsUnlessItIsToDoAnotherGrantItself) {
  auto properties =
      with("OAUTHBEARER", {{"sasl.oauthbearer.method", "oidc"}, {"sasl.oauthbearer.extensions", "a=1, b=2=3"}});
  const Login ours(properties, {});
  EXPECT_EQ(ours.kind(), Login::Kind::oauth);
  EXPECT_EQ(ours.for_librdkafka(properties), with("OAUTHBEARER", {}));
  EXPECT_EQ(ours.extensions(), (std::vector<std::string>{"a", "1", "b", "2=3"}));

  properties.emplace_back("sasl.oauthbearer.grant.type", "urn:ietf:params:oauth:grant-type:jwt-bearer");
  const Login theirs(properties, {});
  EXPECT_EQ(theirs.kind(), Login::Kind::none);
  EXPECT_EQ(theirs.for_librdkafka(properties), properties);
}

TEST(Login, AnExtensionMayHaveACommaOrASpaceBehindABackslash) {
  const Login login(with("OAUTHBEARER",
                         {{"sasl.oauthbearer.token.file", "/t"}, {"sasl.oauthbearer.extensions", R"(a=1\,\ 2,b=x\y)"}}),
                    {});
  EXPECT_EQ(login.error(), "");
  EXPECT_EQ(login.extensions(), (std::vector<std::string>{"a", "1, 2", "b", R"(x\y)"}));
}

TEST(Login, ATokenFileEndsWhenItsClaimSaysAndWhatIsNoSuchFileIsRefused) {
  const auto path = std::filesystem::temp_directory_path() / ("token-" + std::to_string(std::random_device{}()));
  const std::string token = "e30." + base64url(R"({"exp": 1798279200})") + ".";
  std::ofstream(path) << token << "\r\n";
  EXPECT_EQ(read_token_file(path).value, token);
  EXPECT_EQ(read_token_file(path).expires_at, ten_o_clock);
  std::ofstream(path) << "\xEF\xBB\xBF " << token << " \r\n";
  EXPECT_EQ(read_token_file(path).value, token);
  std::ofstream(path) << " \n";
  EXPECT_THROW(read_token_file(path), LoginFailure);
  std::ofstream(path) << "opaque";
  EXPECT_GT(read_token_file(path).expires_at, WallClock::now());
  std::ofstream(path) << std::string(70'000, 'x');
  EXPECT_THROW(read_token_file(path), LoginFailure);
  std::filesystem::remove(path);
  EXPECT_THROW(read_token_file(path), LoginFailure);
  EXPECT_THROW(read_token_file(path.parent_path()), LoginFailure);
}

TEST(Login, APasswordInAFileKeepsItsBlanks) {
  const auto path = std::filesystem::temp_directory_path() / ("password-" + std::to_string(std::random_device{}()));
  std::ofstream(path) << "\xEF\xBB\xBF a b \r\n";
  std::string password;
  EXPECT_EQ(read_secret_file(path, password), "");
  EXPECT_EQ(password, " a b ");
  std::filesystem::remove(path);
}

TEST(Login, OnlyTheUnreservedCharactersAreNotPercentEncoded) {
  constexpr std::string_view unreserved = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-._~";
  for (int byte = 0; byte < 256; byte++) {
    const std::string text(1, static_cast<char>(byte));
    const std::string escaped{'%', "0123456789ABCDEF"[byte / 16], "0123456789ABCDEF"[byte % 16]};
    EXPECT_EQ(percent_encoded(text), unreserved.find(text) == std::string_view::npos ? escaped : text);
  }
  EXPECT_EQ(percent_encoded(unreserved.substr(0, 0)), "");
}

TEST(Login, ClientsWithTheSameLoginShareOneSource) {
  const auto source = [](const char* id) {
    return TokenProvider::of(
        with("AWS_MSK_IAM", {{"aws.region", "r"}, {"aws.access.key.id", id}, {"aws.secret.access.key", "s"}}));
  };
  const auto first = source("a");
  EXPECT_EQ(source("a"), first);
  EXPECT_NE(source("b"), first);
  EXPECT_EQ(TokenProvider::of(with("PLAIN", {})), nullptr);
}

}  // namespace
}  // namespace outbox::kafka
