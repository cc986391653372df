#include "receive/ack/read_answers.hpp"

#include <algorithm>
#include <utility>

#include "base/pg/error.hpp"

namespace outbox::consume {

pg::Value ReadAnswers::until() {
  const auto acks = std::ranges::find_if(readers_, [](const auto& reader) {
    return reader->definition.kind != Kind::group && reader->definition.name == subscription_of_answers;
  });
  follow(acks == readers_.end() ? nullptr : acks->get());
  return {TIMESTAMPTZOID, TimestampTzGetDatum(read_until_)};
}

// The awaited ends stay until they are reached, since newer ones could run ahead of a busy topic for ever.
void ReadAnswers::follow(const Reader* acks) {
  static pg::Statement has_read{"SELECT outbox._has_read_answers($1::jsonb)"};
  const std::string version = acks ? acks->definition.version : "";
  if (std::exchange(version_, version) != version) {
    awaited_.reset();
    read_until_ = 0;
  }
  if (acks && (!awaited_ || awaited_->offsets.empty())) awaited_ = acks->known_ends();
  if (!awaited_) return;
  const std::string ends = to_json(awaited_->offsets);
  if (!pg::call([&] { return has_read(ends.c_str())[0].boolean(1); })) return;
  read_until_ = awaited_->asked_at;
  awaited_.reset();
}

}  // namespace outbox::consume
