// The token for MSK: the address of a request for the action kafka-cluster:Connect, signed with AWS's Signature Version 4, in base64url.
#include <openssl/hmac.h>
#include <openssl/sha.h>

#include <algorithm>
#include <array>
#include <ctime>

#include "base/kafka/login/aws.hpp"
#include "base/kafka/login/text.hpp"

namespace outbox::kafka {

namespace {

const unsigned char* unsigned_bytes(std::string_view text) {
  return reinterpret_cast<const unsigned char*>(text.data());
}

std::string sha256(std::string_view text) {
  std::string digest(SHA256_DIGEST_LENGTH, '\0');
  SHA256(unsigned_bytes(text), text.size(), reinterpret_cast<unsigned char*>(digest.data()));
  return digest;
}

std::string hmac(std::string_view key, std::string_view text) {
  std::string digest(SHA256_DIGEST_LENGTH, '\0');
  if (HMAC(EVP_sha256(), key.data(), static_cast<int>(key.size()), unsigned_bytes(text), text.size(),
           reinterpret_cast<unsigned char*>(digest.data()), nullptr) == nullptr)
    throw LoginFailure("OpenSSL does not sign the token");
  return digest;
}

std::string hex(std::string_view bytes) {
  constexpr std::string_view digits = "0123456789abcdef";
  std::string text;
  for (const char c : bytes) text += {digits[static_cast<unsigned char>(c) >> 4], digits[c & 15]};
  return text;
}

// As 20261226T100000Z.
std::string compact_utc(WallClock::time_point time) {
  const std::time_t seconds = WallClock::to_time_t(time);
  std::tm parts{};
  std::array<char, 32> text{};
  return {text.data(), std::strftime(text.data(), text.size(), "%Y%m%dT%H%M%SZ", gmtime_r(&seconds, &parts))};
}

}  // namespace

Token sign_msk_token(const AwsKeys& keys, const std::string& region, WallClock::time_point now) {
  constexpr std::chrono::seconds life{900};
  const std::string host = "kafka." + region + ".amazonaws.com";
  const std::string time = compact_utc(now);
  const std::string day = time.substr(0, time.find('T'));
  const std::string scope = day + '/' + region + "/kafka-cluster/aws4_request";
  const std::string first = "Action=kafka-cluster%3AConnect&X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=" +
                            percent_encoded(keys.id + '/' + scope) + "&X-Amz-Date=" + time +
                            "&X-Amz-Expires=" + std::to_string(life.count());
  const std::string session =
      keys.session_token.empty() ? "" : "&X-Amz-Security-Token=" + percent_encoded(keys.session_token);
  const std::string headers = "&X-Amz-SignedHeaders=host";

  // What is signed has its parameters in alphabetical order. The address has them in the order of AWS's own signers.
  const std::string request =
      "GET\n/\n" + first + session + headers + "\nhost:" + host + "\n\nhost\n" + hex(sha256(""));
  const std::string key = hmac(hmac(hmac(hmac("AWS4" + keys.secret, day), region), "kafka-cluster"), "aws4_request");
  const std::string signature =
      hex(hmac(key, "AWS4-HMAC-SHA256\n" + time + '\n' + scope + '\n' + hex(sha256(request))));
  const std::string url =
      "https://" + host + "/?" + first + headers + session + "&X-Amz-Signature=" + signature + "&User-Agent=outbox";
  return {base64url(url), std::min(now + life, keys.expires_at)};
}

}  // namespace outbox::kafka
