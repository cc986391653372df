#include "base/kafka/login/oauth.hpp"

#include <algorithm>
#include <cstdlib>

#include "base/kafka/login/request.hpp"
#include "base/kafka/login/text.hpp"
#include "base/kafka/words.hpp"

namespace outbox::kafka {

namespace {

// nullopt unless it is a positive number. The clock counts nanoseconds, so a large one is cut.
std::optional<std::chrono::seconds> seconds_in(const std::string& text) {
  constexpr double largest = 4e9;
  const double number = std::strtod(text.c_str(), nullptr);
  if (!(number >= 1)) return std::nullopt;
  return std::chrono::seconds(static_cast<std::int64_t>(std::min(number, largest)));
}

// A token need not be a JWT, and then it does not say when it ends. The broker has the last word anyway.
WallClock::time_point end_of(const std::string& token) {
  const std::size_t begin = token.find('.') + 1;
  auto claims = json_members(from_base64url(std::string_view(token).substr(begin, token.find('.', begin) - begin)));
  const auto since_1970 = claims ? seconds_in((*claims)["exp"]) : std::nullopt;
  return since_1970 ? WallClock::time_point(*since_1970) : WallClock::now() + std::chrono::hours(1);
}

}  // namespace

// expires_in comes before the token's own claim, as it does not depend on two clocks.
Token fetch_oauth_token(const Login& login, const std::atomic<bool>& stopped) {
  HttpRequest request{"the token endpoint",
                      login.option("sasl.oauthbearer.token.endpoint.url"),
                      "POST",
                      {"Accept: application/json"},
                      "grant_type=client_credentials"};
  for (const std::string name : {"scope", "audience"})
    if (const std::string& value = login.option("sasl.oauthbearer." + name); !value.empty())
      request.form += '&' + name + '=' + percent_encoded(value);
  request.user = login.option("sasl.oauthbearer.client.id");
  request.password = login.option("sasl.oauthbearer.client.secret");
  // RFC 6749 asks for that, but not all providers decode it, so Java's client has a switch.
  if (words::lower(login.option("sasl.oauthbearer.header.urlencode")) == "true") {
    request.user = percent_encoded(request.user);
    request.password = percent_encoded(request.password);
  }
  const auto asked_at = WallClock::now();
  auto members = json_members(send_request(request, login, stopped));
  if (!members) throw LoginFailure("the token endpoint has answered with something else than a JSON object");
  const std::string& token = (*members)["access_token"];
  if (token.empty()) throw LoginFailure("the token endpoint has answered without an access_token");
  const auto life = seconds_in((*members)["expires_in"]);
  return {token, life ? asked_at + *life : end_of(token)};
}

Token read_token_file(const std::string& path) {
  std::string token = read_small_file(path);
  const auto expires_at = end_of(token);
  return {std::move(token), expires_at};
}

}  // namespace outbox::kafka
