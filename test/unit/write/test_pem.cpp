// Certificates and keys in the shapes in which people have them.
#include <gtest/gtest.h>

#include "write/config/options/typed.hpp"

namespace outbox::config::test {
namespace {

std::string understood(const std::string& pem) {
  return understand_option("ssl.key.pem", pem, kafka::OptionOf::user_mapping, false).value;
}

TEST(Pem, GetsItsLinesBack) {
  const std::string one =
      "-----BEGIN CERTIFICATE-----\n" + std::string(64, 'A') + "\nn/+=\n-----END CERTIFICATE-----\n";
  const std::string chain = one + one;
  for (const char* line_end : {"\n", "\r\n", "\n    ", "\n\t", " ", "", "\\n", "\\r\\n"}) {
    std::string typed = " ";
    for (const char c : chain) typed += c == '\n' ? line_end : std::string(1, c);
    EXPECT_EQ(understood(typed + '\n'), chain) << line_end;
  }
}

TEST(Pem, KeepsTheHeadersOfAnEncryptedKeyAndTheTextAroundIt) {
  const std::string key =
      "subject=CN = a b\n-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nAAAA\n"
      "-----END RSA PRIVATE KEY-----\n";
  EXPECT_EQ(understood(key), key);
}

}  // namespace
}  // namespace outbox::config::test
