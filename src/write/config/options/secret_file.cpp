#include "write/config/options/secret_file.hpp"

#include "base/kafka/login/text.hpp"
#include "base/kafka/options.hpp"
#include "base/kafka/words.hpp"

namespace outbox::config {

namespace words = kafka::words;

std::string read_secret_files(std::vector<kafka::Property>& properties) {
  std::vector<kafka::Property> secrets;
  for (const auto& [name, path] : properties) {
    const std::string secret(kafka::secret_in_file(name));
    if (secret.empty()) continue;
    std::string content;
    std::string problem = kafka::read_secret_file(path, content);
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
