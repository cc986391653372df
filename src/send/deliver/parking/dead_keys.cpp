#include "send/deliver/parking/dead_keys.hpp"

#include <algorithm>

namespace outbox::deliver {

void DeadKeys::add(std::string_view topic, std::string_view key, std::int64_t id) {
  auto found = topics_.find(topic);
  if (found == topics_.end()) found = topics_.try_emplace(std::string(topic)).first;
  const auto [first, made] = found->second.try_emplace(std::string(key), id);
  if (!made) first->second = std::min(first->second, id);
}

bool DeadKeys::block(std::string_view topic, std::string_view key, std::int64_t id) const {
  const auto found = topics_.find(topic);
  if (found == topics_.end()) return false;
  const auto first = found->second.find(key);
  return first != found->second.end() && first->second < id;
}

std::vector<std::string> DeadKeys::topics_freed_by(const DeadKeys& other) const {
  std::vector<std::string> topics;
  for (const auto& entry : topics_) {
    const auto still = [&](const auto& key) { return other.block(entry.first, key.first, key.second + 1); };
    if (!std::ranges::all_of(entry.second, still)) topics.push_back(entry.first);
  }
  return topics;
}

}  // namespace outbox::deliver
