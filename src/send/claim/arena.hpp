// Memory that only grows and does not move, so that string_views into it stay valid.
#pragma once

#include <cstddef>
#include <cstring>
#include <memory>
#include <string_view>
#include <vector>

namespace outbox::claim {

class Arena {
 public:
  std::string_view copy(const char* data, std::size_t size) {
    char* to = reserve(size);
    if (size > 0) std::memcpy(to, data, size);
    return {to, size};
  }
  char* reserve(std::size_t size) {
    if (!block_ || used_ + size > block_->size) next_block(size);
    char* place = block_->memory.get() + used_;
    used_ += size;
    bytes_ += size;
    return place;
  }
  [[nodiscard]] std::size_t bytes() const { return bytes_; }
  // Keeps the blocks of usual size: what the kernel gives back and takes again costs more than what is copied into it.
  void clear() {
    std::erase_if(blocks_, [](const Block& one) { return one.size > usual_size; });
    block_ = nullptr;
    next_ = used_ = bytes_ = 0;
  }

 private:
  static constexpr std::size_t usual_size = 256 * 1024;
  struct Block {
    std::unique_ptr<char[]> memory;
    std::size_t size;
  };
  void next_block(std::size_t size) {
    if (next_ == blocks_.size() || blocks_[next_].size < size) {
      const std::size_t room = size > usual_size ? size : usual_size;
      blocks_.insert(blocks_.begin() + static_cast<std::ptrdiff_t>(next_),
                     {std::make_unique_for_overwrite<char[]>(room), room});
    }
    block_ = &blocks_[next_++];
    used_ = 0;
  }
  std::vector<Block> blocks_;
  Block* block_ = nullptr;  // the one being filled, blocks_[next_ - 1]
  std::size_t next_ = 0;
  std::size_t used_ = 0;
  std::size_t bytes_ = 0;
};

}  // namespace outbox::claim
