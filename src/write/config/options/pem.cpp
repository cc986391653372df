#include "write/config/options/pem.hpp"

#include "base/kafka/words.hpp"

namespace outbox::config {

namespace {

namespace words = kafka::words;

std::string unfolded_pem(std::string_view line) {
  constexpr std::string_view dashes = "-----";
  std::string result;
  for (bool is_label = false; !line.empty(); is_label = !is_label) {
    std::string part(line.substr(0, line.find(dashes)));
    line.remove_prefix(std::min(line.size(), part.size() + dashes.size()));
    if (is_label) {
      result.append(dashes).append(part).append(dashes) += '\n';
      continue;
    }
    std::erase(part, ' ');
    for (std::size_t at = 0; at < part.size(); at += 64) result.append(part, at, 64) += '\n';
  }
  return result;
}

}  // namespace

// Other lines stay as they are: an encrypted key has headers, which an empty line ends.
std::string with_pem_lines(std::string pem) {
  if (!words::has(pem, "-----BEGIN")) return pem;
  for (const auto& [written, meant] : {std::pair{"\\r", ""}, std::pair{"\\n", "\n"}})
    for (std::size_t at = 0; (at = pem.find(written, at)) != std::string::npos;) pem.replace(at, 2, meant);
  std::string result;
  for (std::string_view rest = words::trim(pem); !rest.empty();) {
    const std::size_t size = std::min(rest.find('\n'), rest.size() - 1) + 1;
    const std::string_view line = words::trim(rest.substr(0, size));
    rest.remove_prefix(size);
    result += words::has(line, "-----") ? unfolded_pem(line) : std::string(line) + '\n';
  }
  return result;
}

}  // namespace outbox::config
