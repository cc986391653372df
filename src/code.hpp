// The column `code` of outbox.workers, lanes and subscriptions: a reason in a word that programs can compare. Its sentence may change, a
// released code does not; docs/codes.md lists them. No server header.
#pragma once

#include <cstdint>

namespace outbox {

// clang-format off
#define OUTBOX_CODES(X) \
  X(starting) X(ended) X(no_process_slot) X(not_preloaded) X(standby) X(no_launcher) X(template_database) \
  X(max_databases) \
  X(part_missing) X(unknown_version) X(update_needed) X(copy) X(paused) X(disabled) X(error) \
  X(no_server) X(bad_options) X(brokers_down) X(tls_failed) X(login_refused) X(no_token) X(may_not_write) X(producer_failed) \
  X(no_acknowledgement) X(throttled) X(max_lanes) X(waiting_for_standby) X(standby_unseen) X(other_server) X(standby_gone) \
  X(message_refused) X(topic_refusing) X(topic_missing) X(may_not_read) X(cannot_read) X(lock_wait) X(long_call) X(registry_away) \
  X(awaits_description) \
  X(source_unreachable) X(source_refuses) X(other_relay) X(earlier_messages) X(too_many_failed) X(max_sources) \
  X(older_source) X(newer_source) X(awaits_rules) X(topics_held) X(lacks_kafka) X(lacks_rules) X(lacks_topics) X(other_cluster) \
  X(cannot_drop) X(unknown_segment) X(no_archive_function) X(archive_failed) X(segment_waits) X(log_locked)
// clang-format on

#define OUTBOX_ENUMERATOR(name) name,
enum class Code : std::uint8_t { none, OUTBOX_CODES(OUTBOX_ENUMERATOR) };
#undef OUTBOX_ENUMERATOR

inline const char* name_of(Code code) {
#define OUTBOX_NAME(name) #name,
  static constexpr const char* names[] = {"", OUTBOX_CODES(OUTBOX_NAME)};
#undef OUTBOX_NAME
  return names[static_cast<int>(code)];
}

}  // namespace outbox
