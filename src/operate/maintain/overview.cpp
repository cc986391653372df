#include <algorithm>

#include "base/pg/error.hpp"
#include "operate/maintain/archive.hpp"
#include "operate/maintain/maintenance.hpp"
#include "operate/maintain/payload_removal.hpp"
#include "settings.hpp"

namespace outbox::maintain {

namespace {

template <class F>
const log::Entry* first(const std::vector<log::Entry>& segments, F&& wanted) {
  const auto found = std::ranges::find_if(segments, wanted);
  return found == segments.end() ? nullptr : &*found;
}

}  // namespace

Overview read_overview(std::int32_t generation) {
  const log::Log log = pg::call([] { return log::read_log(GetActiveSnapshot()); });
  const auto function = pg::call([] { return read_archive_function(GetActiveSnapshot()); });
  Overview found{
      {log.entries, log.entries + log.count}, generation, log.gone_in_all > 0, function.registered_at, pg::call([] {
        return log::find_unknown();
      })};
  found.removal_rules = pg::call([] { return read_removal_rules(); });
  for (log::Entry& entry : found.segments)
    entry.moment = entry.moment != 0 ? 1 : 0;  // the value goes with the transaction
  return found;
}

const log::Entry* Overview::open() const {
  return first(segments, [this](const log::Entry& entry) {
    return entry.row.state == log::State::open && entry.row.generation == generation;
  });
}

const log::Entry* Overview::first_to_keep() const {
  return first(segments, [this](const log::Entry& entry) { return is_to_keep(entry, removal_rules); });
}

bool Overview::is_rolled(const log::Entry& entry) const {
  return entry.row.state == log::State::rolled && entry.row.generation == generation && entry.moment == 0;
}

bool Overview::is_quiet(const log::Entry& entry) const {
  return entry.row.state == log::State::rolled && entry.row.generation == generation && entry.moment != 0;
}

bool Overview::any(bool (Overview::*is)(const log::Entry&) const) const {
  return std::ranges::any_of(segments, [=, this](const log::Entry& entry) { return (this->*is)(entry); });
}

bool is_left_to_function(const log::Entry& entry) {
  return settings::archive_mode == settings::archive_function && entry.row.state == log::State::drained &&
         !entry.taken && OidIsValid(entry.messages);
}

// The archive function gets the payloads first. Freezing would write them to the WAL once more, so it comes after their removal.
bool is_to_keep(const log::Entry& entry, std::int32_t removal_rules) {
  if (awaits_removal(entry, removal_rules)) return !is_left_to_function(entry);
  return entry.row.state == log::State::drained && !entry.kept && OidIsValid(entry.messages);
}

bool is_to_index(const log::Entry& entry, std::int32_t removal_rules) {
  return entry.lacks_indexes && entry.row.state == log::State::drained && !awaits_removal(entry, removal_rules);
}

Clock::time_point clock_at(TimestampTz when) {
  if (when == DT_NOEND) return never;
  return Clock::now() + std::chrono::microseconds(when - GetCurrentTimestamp());
}

Clock::time_point passed_at(int seconds, TimestampTz stored_at, Clock::time_point seen_at) {
  return std::min(clock_at(stored_at), seen_at) + std::chrono::seconds{seconds};
}

}  // namespace outbox::maintain
