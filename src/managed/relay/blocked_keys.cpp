#include "managed/relay/blocked_keys.hpp"

#include <algorithm>
#include <vector>

#include "base/process/transaction.hpp"
#include "managed/relay/known.hpp"

namespace outbox::relay {

void BlockedKeys::add(std::uint64_t key, const Letter& letter) {
  Block& block = by_key_.try_emplace(key, Block{letter}).first->second;
  if (letter.source_id < block.letter.source_id) block.letter = letter;
}

// A block that has left rows lasts until they are fetched, or newer ones would overtake them.
void BlockedKeys::keep_only(const Letters& letters) {
  std::erase_if(by_key_, [&](const auto& entry) {
    const auto first = letters.find(entry.first);
    if (first != letters.end() && first->second.source_id <= entry.second.letter.source_id) return false;
    has_rows_to_release_ |= entry.second.rows > 0;
    return entry.second.rows == 0;
  });
  for (const auto& [key, letter] : letters) add(key, letter);
}

bool BlockedKeys::leaves(const SourceRow& row) {
  const auto found = by_key_.empty() ? by_key_.end() : by_key_.find(hash_of_key(row));
  if (found == by_key_.end() || row.id <= found->second.letter.source_id) return false;
  is_unstored_ |= found->second.rows++ == 0;
  oldest_ = rows_++ == 0 ? row.enqueued_at : std::min(oldest_, row.enqueued_at);
  return true;
}

void BlockedKeys::clear() {
  by_key_.clear();
  rows_ = oldest_ = 0;
  has_rows_to_release_ = false;
  is_unstored_ = true;
}

void BlockedKeys::store(const std::string& source) {
  const auto began = Clock::now();
  if (!is_unstored_ && (rows_ == stored_rows_ || began < store_at_)) return;
  std::vector<Block> blocks;
  for (const auto& entry : by_key_)
    if (entry.second.rows > 0) blocks.push_back(entry.second);
  const process::Transaction transaction(true);
  pg::call([&] {
    const auto message_id = [](const Block& block) { return uuid_value(block.letter.message_id); };
    if (blocks.empty())
      pg::sql("SELECT outbox._note_left_behind($1, '{}', '{}')", source.c_str());
    else
      pg::sql("SELECT outbox._note_left_behind($1, $2, $3)", source.c_str(), pg::array(blocks, message_id),
              pg::array(blocks, &Block::rows));
  });
  transaction.commit();
  is_unstored_ = false;
  stored_rows_ = rows_;
  store_at_ = began + std::max<Clock::duration>(std::chrono::seconds(1), 20 * (Clock::now() - began));
}

}  // namespace outbox::relay
