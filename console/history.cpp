#include "history.hpp"

#include <algorithm>
#include <condition_variable>
#include <iostream>

namespace outbox::console {

namespace {

constexpr std::chrono::seconds sample_interval{5};
// A database that answers slowly is asked less often, but often enough for the page to draw an unbroken curve.
constexpr int pause_in_sample_times = 20;
constexpr std::chrono::seconds longest_interval{60};
constexpr std::chrono::hours sample_lifetime{1};

// The sum over all labels but "le" gives a sample the same size however many topics there are. The time is the database's, as in
// queries::overview, with which the page continues the curves. At most 257 topics have a counter of their own, and 256
// subscriptions get curves, mirrors last.
constexpr const char* history_sample_sql = R"(
WITH metric AS MATERIALIZED (SELECT name, labels, value FROM outbox.metrics WHERE name <> 'outbox_alerts')
SELECT '', json_build_object(
  'time', extract(epoch FROM clock_timestamp()),
  'metrics', ARRAY(SELECT m FROM (SELECT name, labels ->> 'le' AS le, sum(value) AS value FROM metric GROUP BY 1, 2) m))
UNION ALL
SELECT labels ->> 'topic', json_build_array(round(extract(epoch FROM now())::numeric, 2), value)
FROM metric WHERE name = 'outbox_topic_messages_published_total'
UNION ALL
(SELECT 'subscription ' || (labels ->> 'subscription'),
        json_build_array(round(extract(epoch FROM now())::numeric, 2), max(value) FILTER (WHERE name = 'outbox_records_consumed_total'),
                         max(value) FILTER (WHERE name = 'outbox_subscription_lag_records'),
                         max(value) FILTER (WHERE name = 'outbox_inbox_waiting_records'))
 FROM metric WHERE labels ? 'subscription' GROUP BY 1 ORDER BY bool_or(name = 'outbox_mirror_broken'), 1 LIMIT 256))";

}  // namespace

History::History(Session& session, std::string label)
    : session_(session),
      label_(std::move(label)),
      thread_([this](const std::stop_token& stop) { keep_sampling(stop); }) {}

std::string History::json(const std::string& topic) {
  const std::lock_guard lock(mutex_);
  forget_old_samples();
  std::string text = "[";
  if (const auto found = samples_.find(topic); found != samples_.end())
    for (const Sample& sample : found->second) text.append(text.size() > 1 ? "," : "").append(sample.json);
  text += ']';
  return text;
}

// A failure does not end the console: it may have been started before its database. A managed database has no metrics.
void History::keep_sampling(const std::stop_token& stop) {
  std::condition_variable_any stopped;
  bool is_failing = false;
  bool has_metrics = false;
  while (!stop.stop_requested()) {
    const Clock::time_point began = Clock::now();
    Clock::duration took{};
    try {
      has_metrics = (has_metrics && !is_failing) || !is_managed(session_);
      if (has_metrics) take_sample();
      is_failing = false;
      took = Clock::now() - began;
    } catch (const DatabaseError& error) {
      if (!is_failing)
        std::cerr << "outbox-console: cannot read the extension outbox in " + label_ +
                         ", and keeps trying: " + error.what() + '\n';
      is_failing = true;
    }
    const auto interval = std::clamp<Clock::duration>(pause_in_sample_times * took, sample_interval, longest_interval);
    std::unique_lock lock(mutex_);
    stopped.wait_until(lock, stop, began + interval, [] { return false; });
  }
}

void History::take_sample() {
  Rows rows = session_.run(history_sample_sql);
  const std::lock_guard lock(mutex_);
  for (auto& row : rows) samples_[row[0]].push_back({Clock::now(), std::move(row[1])});
  forget_old_samples();
}

// The caller holds the mutex.
void History::forget_old_samples() {
  for (auto& [topic, samples] : samples_)
    while (!samples.empty() && Clock::now() - samples.front().taken > sample_lifetime) samples.pop_front();
  std::erase_if(samples_, [](const auto& entry) { return entry.second.empty(); });
}

}  // namespace outbox::console
