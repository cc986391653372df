#include "write/config/options/secret_file.hpp"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <system_error>

#include "base/kafka/options.hpp"
#include "base/kafka/words.hpp"

namespace outbox::config {

namespace words = kafka::words;

namespace {

constexpr std::size_t most_secret_bytes = 65536;

// `content` has room for one byte more than a secret may have. Returns what is wrong with the file, or nullptr.
const char* read_open_secret(int descriptor, std::string& content) {
  struct stat file {};
  if (::fstat(descriptor, &file) != 0 || !S_ISREG(file.st_mode)) return "it is not a regular file";
  std::size_t size = 0;
  while (size < content.size()) {
    const ssize_t got = ::read(descriptor, content.data() + size, content.size() - size);
    if (got == 0) break;
    if (got < 0 && errno != EINTR) return "reading it fails";
    if (got > 0) size += static_cast<std::size_t>(got);
  }
  if (size > most_secret_bytes) return "it is larger than 64 kB";
  content.resize(size);
  return nullptr;
}

std::string read_one_secret(const std::string& path, std::string& content) {
  content.resize(most_secret_bytes + 1);
  // Without O_NONBLOCK, opening a named pipe would wait for a writer.
  const int descriptor = ::open(path.c_str(), O_RDONLY | O_NONBLOCK | O_CLOEXEC | O_NOCTTY);
  if (descriptor < 0) return std::generic_category().message(errno);
  const char* problem = read_open_secret(descriptor, content);
  ::close(descriptor);
  if (problem) return problem;
  if (content.starts_with("\xEF\xBB\xBF")) content.erase(0, 3);
  while (content.ends_with('\n') || content.ends_with('\r')) content.pop_back();
  if (content.empty()) return "it is empty";
  return content.find('\0') == std::string::npos ? "" : "it is not text: it contains a zero byte";
}

}  // namespace

std::string read_secret_files(std::vector<kafka::Property>& properties) {
  std::vector<kafka::Property> secrets;
  for (const auto& [name, path] : properties) {
    const std::string secret(kafka::secret_in_file(name));
    if (secret.empty()) continue;
    std::string content;
    std::string problem = read_one_secret(path, content);
    if (problem.empty()) problem = kafka::check_option(secret, content, kafka::OptionOf::user_mapping, true).message;
    if (!problem.empty())
      return "cannot use the file " + words::in_quotes(path) + " of " + words::in_quotes(name) + ": " + problem;
    secrets.emplace_back(secret, content);
  }
  for (kafka::Property& secret : secrets) {
    std::erase_if(properties, [&](const kafka::Property& property) {
      return property.first == secret.first || kafka::secret_in_file(property.first) == secret.first;
    });
    properties.push_back(std::move(secret));
  }
  return {};
}

}  // namespace outbox::config
