// Keys that wait for an operator: a dead letter blocks its key for what comes after it, where the topic's rule says so. Owner:
// Worker, for all of its lanes. C++ code without server calls.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

namespace outbox::deliver {

struct TextHash {
  using is_transparent = void;
  std::size_t operator()(std::string_view text) const { return std::hash<std::string_view>{}(text); }
};
template <class T>
using ByText = std::unordered_map<std::string, T, TextHash, std::equal_to<>>;

// Of each key the first dead letter. Not by hashes: who waits here waits for an operator, and whoever can choose keys could choose
// one with the hash of another.
class DeadKeys {
 public:
  void add(std::string_view topic, std::string_view key, std::int64_t id);
  // Whether the message with this id is behind one.
  [[nodiscard]] bool block(std::string_view topic, std::string_view key, std::int64_t id) const;
  [[nodiscard]] bool empty() const { return topics_.empty(); }
  // Topics of which something is blocked that `other` does not block.
  [[nodiscard]] std::vector<std::string> topics_freed_by(const DeadKeys& other) const;
  bool operator==(const DeadKeys&) const = default;

 private:
  ByText<ByText<std::int64_t>> topics_;
};

}  // namespace outbox::deliver
