#include "secret.hpp"

#include <openssl/crypto.h>
#include <openssl/rand.h>

#include <vector>

#include "session.hpp"

namespace outbox::console {

std::string new_secret(size_t digits) {
  std::vector<unsigned char> bytes(digits);
  if (RAND_bytes(bytes.data(), static_cast<int>(bytes.size())) != 1)
    throw DatabaseError("58000", "the console gets no random numbers");
  std::string secret;
  for (const unsigned char byte : bytes) secret += "0123456789abcdef"[byte % 16];
  return secret;
}

bool is_same_secret(const std::string& one, const std::string& other) {
  return one.size() == other.size() && CRYPTO_memcmp(one.data(), other.data(), one.size()) == 0;
}

}  // namespace outbox::console
