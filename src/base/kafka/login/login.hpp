// Which way of getting tokens for SASL/OAUTHBEARER the options of a Kafka server ask for. librdkafka leaves tokens to its caller, or
// fetches them only where it was built with libcurl, which Debian 12's is not.
#pragma once

#include <atomic>
#include <chrono>
#include <functional>
#include <map>
#include <stdexcept>
#include <string>
#include <string_view>
#include <vector>

#include "base/kafka/client.hpp"

namespace outbox::kafka {

using WallClock = std::chrono::system_clock;

struct Token {
  std::string value;
  WallClock::time_point expires_at{};
};

// Why there is no token. It never leaves the thread that fetches.
struct LoginFailure : std::runtime_error {
  using std::runtime_error::runtime_error;
};

// Plain values, so that a thread can have them.
class Login {
 public:
  enum class Kind : std::uint8_t { none, oauth, token_file, aws };
  using Values = std::map<std::string, std::string, std::less<>>;

  // `variables`: the environment of the process, as far as AWS's SDKs read it.
  explicit Login(const std::vector<Property>& properties, Values variables = aws_variables());
  bool operator==(const Login&) const = default;

  // none: outbox makes no tokens for this server.
  [[nodiscard]] Kind kind() const { return kind_; }
  // What is lacking in the options; empty: nothing.
  [[nodiscard]] std::string error() const;
  // Without the options that outbox carries out itself.
  [[nodiscard]] std::vector<Property> for_librdkafka(const std::vector<Property>& properties) const;

  // Empty if it is not set.
  [[nodiscard]] const std::string& option(std::string_view name) const { return value_in(options_, name); }
  [[nodiscard]] const std::string& variable(std::string_view name) const { return value_in(variables_, name); }
  // Names and values in turn, as librdkafka takes them.
  [[nodiscard]] std::vector<std::string> extensions() const;
  [[nodiscard]] std::string aws_region() const;

  // Waits for the network, and ends within a moment when `stopped` is set. Throws LoginFailure.
  [[nodiscard]] Token fetch(const std::atomic<bool>& stopped) const;

  static Values aws_variables();

 private:
  static const std::string& value_in(const Values& values, std::string_view name);

  Kind kind_ = Kind::none;
  Values options_;
  Values variables_;
};

}  // namespace outbox::kafka
