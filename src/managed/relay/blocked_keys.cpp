#include "managed/relay/blocked_keys.hpp"

#include <algorithm>
#include <utility>

namespace outbox::relay {

void BlockedKeys::add(std::uint64_t key, const Letter& letter) {
  const auto at = by_key_.try_emplace(key, Block{letter}).first;
  Block& block = at->second;
  if (!block.is_over && block.letter.source_id <= letter.source_id) return;
  block.letter = letter;
  block.is_over = false;
  is_unstored_ |= block.rows() > 0;
  review(at);
}

void BlockedKeys::keep_only(const Letters& letters) {
  for (auto at = by_key_.begin(); at != by_key_.end(); at = review(at)) {
    const auto first = letters.find(at->first);
    Block& block = at->second;
    block.is_over |= first == letters.end() || first->second.source_id > block.letter.source_id;
  }
  for (const auto& [key, letter] : letters) add(key, letter);
}

// A block that has left rows lasts until they are fetched, or newer ones would overtake them.
BlockedKeys::ByKey::iterator BlockedKeys::review(ByKey::iterator at) {
  const auto& [key, block] = *at;
  has_freed_unlisted_ |= block.is_over && block.unlisted > 0;
  if (!block.ids.empty() && !block.blocks(block.ids.front()))
    releasing_.insert(key);
  else
    releasing_.erase(key);
  return block.is_over && block.rows() == 0 ? by_key_.erase(at) : std::next(at);
}

bool BlockedKeys::is_behind_letter(const Row& row) const {
  const auto found = by_key_.find(row.key);
  return found != by_key_.end() && found->second.blocks(row.id);
}

bool BlockedKeys::leaves(const Row& row) {
  const auto found = by_key_.find(row.key);
  if (found == by_key_.end()) return false;
  Block& block = found->second;
  const bool follows_left_row = block.unlisted > 0 || (!block.ids.empty() && row.id >= block.ids.front());
  if (!block.blocks(row.id) && !follows_left_row) return false;
  const auto place = std::ranges::lower_bound(block.ids, row.id);
  if (place != block.ids.end() && *place == row.id) return true;
  is_unstored_ |= block.rows() == 0;
  block.oldest = block.rows() == 0 ? row.enqueued_at : std::min(block.oldest, row.enqueued_at);
  rows_++;
  if (block.unlisted > 0 || ids_of_process_ >= most_ids_) {
    block.unlisted++;
    has_freed_unlisted_ |= block.is_over;
    return true;
  }
  block.ids.insert(place, row.id);
  ids_++;
  ids_of_process_++;
  return true;
}

// Each key gets a share, so that a short queue does not wait for a long one.
std::vector<BlockedKeys::Row> BlockedKeys::next_to_release(std::size_t most) const {
  std::vector<Row> rows;
  for (auto key = releasing_.begin(); key != releasing_.end() && rows.size() < most; ++key) {
    const Block& block = by_key_.at(*key);
    const std::size_t share = std::min(block.ids.size(), std::max<std::size_t>(most / releasing_.size(), 1));
    for (std::size_t i = 0; i < share && !block.blocks(block.ids[i]); i++) rows.push_back({block.ids[i], *key});
  }
  std::ranges::sort(rows, {}, &Row::id);
  return rows;
}

void BlockedKeys::release(std::span<const Row> rows) {
  for (const Row& row : rows) {
    const auto at = by_key_.find(row.key);
    std::deque<std::int64_t>& ids = at->second.ids;
    ids.erase(std::ranges::lower_bound(ids, row.id));
    is_unstored_ |= at->second.rows() == 0;
    review(at);
  }
  for (std::size_t* count : {&rows_, &ids_, &ids_of_process_}) *count -= rows.size();
}

void BlockedKeys::clear() {
  by_key_.clear();
  releasing_.clear();
  ids_of_process_ -= std::exchange(ids_, 0);
  rows_ = 0;
  has_freed_unlisted_ = false;
  is_unstored_ = true;
}

std::int64_t BlockedKeys::oldest() const {
  std::int64_t oldest = 0;
  for (const auto& [key, block] : by_key_)
    if (block.rows() > 0 && (oldest == 0 || block.oldest < oldest)) oldest = block.oldest;
  return oldest;
}

std::vector<BlockedKeys::Count> BlockedKeys::counts() const {
  std::vector<Count> counts;
  for (const auto& [key, block] : by_key_)
    if (block.rows() > 0) counts.push_back({block.letter, static_cast<std::int64_t>(block.rows())});
  return counts;
}

void BlockedKeys::note_stored() {
  is_unstored_ = false;
  stored_rows_ = rows_;
}

}  // namespace outbox::relay
