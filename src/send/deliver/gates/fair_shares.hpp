// Divides a limited amount among claims, so that a large claim takes nothing from a small one (max-min fairness). No server header.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <numeric>
#include <vector>

namespace outbox::deliver {

// Returns what each claim gets. Small claims are met in full, and the others get equal parts of the rest.
inline std::vector<std::int64_t> fair_shares(std::vector<std::int64_t> claims, std::int64_t room) {
  std::vector<std::size_t> smallest_first(claims.size());
  std::iota(smallest_first.begin(), smallest_first.end(), 0);
  std::ranges::sort(smallest_first, {}, [&claims](std::size_t index) { return claims[index]; });
  std::int64_t claims_left = std::ssize(claims);
  for (const std::size_t index : smallest_first) {
    claims[index] = std::min(claims[index], room / claims_left--);
    room -= claims[index];
  }
  return claims;
}

}  // namespace outbox::deliver
