#include "base/shared/topic_counts.hpp"

#include "base/shared/shared.hpp"

namespace outbox::shared {

void TopicCounts::initialize() {
  for (Entry& entry : entries) {
    pg_atomic_init_u32(&entry.length, 0);
    pg_atomic_init_u64(&entry.published, 0);
  }
  pg_atomic_init_u32(&used, 0);
  pg_atomic_init_u64(&of_others, 0);
}

void TopicCounts::reset() {
  for (Entry& entry : entries) pg_atomic_write_u32(&entry.length, 0);
  pg_atomic_write_u32(&used, 0);
  pg_atomic_write_u64(&of_others, 0);
}

// The topic's entry, or the free one where it would stand.
TopicCounts::Entry* TopicCounts::find(std::string_view topic) {
  for (std::size_t at = std::hash<std::string_view>{}(topic);; at++) {
    Entry* entry = &entries[at % std::size(entries)];
    const uint32 length = pg_atomic_read_u32(&entry->length);
    pg_read_barrier();
    if (length == 0 || topic == std::string_view(entry->name, length)) return entry;
  }
}

void TopicCounts::add(std::string_view topic, int64 messages) {
  topic = topic.substr(0, sizeof(Entry::name));
  Entry* entry = find(topic);
  const auto is_free = [&entry] { return pg_atomic_read_u32(&entry->length) == 0; };
  if (is_free() && pg_atomic_read_u32(&used) < most) {
    LWLockAcquire(get()->lock, LW_EXCLUSIVE);
    entry = find(topic);
    if (is_free() && pg_atomic_read_u32(&used) < most) {
      topic.copy(entry->name, topic.size());
      pg_atomic_write_u64(&entry->published, 0);
      pg_write_barrier();
      pg_atomic_write_u32(&entry->length, static_cast<uint32>(topic.size()));
      pg_atomic_fetch_add_u32(&used, 1);
    }
    LWLockRelease(get()->lock);
  }
  pg_atomic_fetch_add_u64(is_free() ? &of_others : &entry->published, messages);
}

}  // namespace outbox::shared
