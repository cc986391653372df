#include "operate/verify/compare.hpp"

#include <algorithm>
#include <utility>

namespace outbox::verify {

void Comparison::add(const Item& item) {
  const bool is_record = item.kind == Item::Kind::record;
  // Compaction removes a tombstone itself after a while, so one in the log counts although no record shows it.
  if (compacted_ && item.key != 0 && (is_record || (item.is_tombstone && item.kind == Item::Kind::published)))
    by_key_.add({item.key, 0, item.offset + (is_record ? 0 : 1), {}, Keyed::Kind::replaces});
  if (!is_record || item.print.id != message::Uuid{})
    by_id_.add(item);
  else if (item.is_in_period)
    ++verdict_.foreign_records;
}

Verdict Comparison::finish(std::vector<std::int64_t> first_offsets) {
  first_offsets_ = std::move(first_offsets);
  by_id_.drain([this](const Item& item) { take(item); });
  end_of_id();
  judge_keys();
  return std::move(verdict_);
}

// The messages of an id come before its records.
void Comparison::take(const Item& item) {
  if (item.print.id != id_) end_of_id();
  id_ = item.print.id;
  if (item.kind == Item::Kind::record)
    take_record(item);
  else
    messages_.push_back({item});
}

// The first record of a message counts for its order, since consumers drop the later ones.
void Comparison::take_record(const Item& record) {
  const auto is_equal = [&](const Message& message) { return message.item.print.matches(record.print); };
  const auto awaits = [&](const Message& message) {
    return !message.has_record && message.item.kind == Item::Kind::published && is_equal(message);
  };
  if (const auto first = std::ranges::find_if(messages_, awaits); first != messages_.end()) {
    first->has_record = true;
    ++verdict_.found;
    if (record.key != 0) by_key_.add({record.key, first->item.rank, record.offset, id_, Keyed::Kind::found});
  } else if (const auto equal = std::ranges::find_if(messages_, is_equal); equal != messages_.end()) {
    if (equal->has_record) verdict_.repeated.add(id_);  // else the message has no receipt yet, or is parked or dead
  } else if (record.is_in_period || !messages_.empty()) {
    ++other_records_;
  }
}

void Comparison::end_of_id() {
  for (const Message& message : messages_) {
    if (message.item.kind != Item::Kind::published) continue;
    ++verdict_.published;
    if (message.has_record) continue;
    // Kafka's own removal explains an absent message better than a copy of its id does.
    if (other_records_ > 0 && !has_expired(message.item)) {
      --other_records_;
      verdict_.changed.add(id_);
    } else {
      judge_absent(message.item);
    }
  }
  verdict_.foreign_records += std::exchange(other_records_, 0);
  messages_.clear();
}

// By retention. A message without an offset may have been anywhere in its partition.
bool Comparison::has_expired(const Item& message) const {
  const auto partition = static_cast<std::size_t>(message.partition);
  return partition < first_offsets_.size() && first_offsets_[partition] > std::max<std::int64_t>(message.offset, 0);
}

void Comparison::judge_absent(const Item& message) {
  if (has_expired(message))
    ++verdict_.expired;
  else if (compacted_ && message.key != 0)
    by_key_.add({message.key, message.rank, message.offset, id_, Keyed::Kind::absent});
  else
    verdict_.missing.add(id_);
}

void Comparison::judge_keys() {
  std::uint64_t key = 0;
  std::int64_t replaced_before = -1;
  std::int64_t highest = -1;
  by_key_.drain([&](const Keyed& entry) {
    if (std::exchange(key, entry.key) != entry.key) replaced_before = highest = -1;
    if (entry.kind == Keyed::Kind::replaces) {
      replaced_before = std::max(replaced_before, entry.offset);
    } else if (entry.kind == Keyed::Kind::found) {
      if (entry.offset < highest) verdict_.out_of_order.add(entry.id);
      highest = std::max(highest, entry.offset);
    } else if (entry.offset < replaced_before) {
      ++verdict_.expired;
    } else {
      verdict_.missing.add(entry.id);
    }
  });
}

}  // namespace outbox::verify
