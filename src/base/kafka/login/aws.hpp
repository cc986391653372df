// Amazon MSK with IAM. Its token is a presigned request, so making one needs keys and no network.
#pragma once

#include <atomic>
#include <string>

#include "base/kafka/login/login.hpp"

namespace outbox::kafka {

struct AwsKeys {
  std::string id;
  std::string secret;
  std::string session_token;  // empty: the keys are permanent
  WallClock::time_point expires_at = WallClock::time_point::max();
};

// From the one provider that the option aws.credentials names. No other is tried: a database takes its machine's role only when a
// superuser has said so. Throws LoginFailure.
AwsKeys fetch_aws_keys(const Login& login, const std::atomic<bool>& stopped);

// It ends with its keys at the latest.
Token sign_msk_token(const AwsKeys& keys, const std::string& region, WallClock::time_point now);

}  // namespace outbox::kafka
