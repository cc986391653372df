#include "managed/relay/guard.hpp"

#include "base/pg/sql.hpp"
#include "base/process/transaction.hpp"
#include "managed/relay/checks.hpp"

namespace outbox::relay {

namespace {

constexpr int32 most_guarded_topics = 10'000;
// Messages go on between two reviews. A topic that is not reviewed yet lacks all of its needs.
constexpr std::size_t topics_at_once = 500;

void add_topics(const pg::Result& rows, std::set<std::string, std::less<>>& topics) {
  for (const pg::Row& row : rows) topics.emplace(pg::call([&row] { return row.bytes(1); }));
}

}  // namespace

void Guard::note_topics(std::span<const SourceRow> rows) {
  std::string_view last;
  for (const SourceRow& row : rows) {
    if (std::exchange(last, row.topic) == row.topic || topics_.size() >= most_guarded_topics) continue;
    if (!topics_.contains(row.topic) && has_legal_topic(row)) to_review_.insert(*topics_.emplace(row.topic).first);
  }
}

std::optional<Request> Guard::request(const std::string& version, bool is_noted) {
  if (!is_loaded_) return guard_request(relay_, "");
  if (reviewed_.first != version || reviewed_.second != is_noted) to_review_ = topics_;
  reviewed_ = {version, is_noted};
  if (to_review_.empty()) return std::nullopt;
  Topics batch;
  while (!to_review_.empty() && batch.size() < topics_at_once) batch.insert(to_review_.extract(to_review_.begin()));
  const process::Transaction transaction(true);
  const std::string changes(pg::call([&] {
    const pg::Value topics = pg::array(batch, [](const std::string& topic) { return topic.c_str(); });
    return pg::sql("SELECT coalesce(outbox._review_guard($1, $2, $3, $4), '')", source_.c_str(), relay_.c_str(), topics,
                   is_noted ? version.c_str() : "")[0]
        .bytes(1);
  }));
  const pg::Result lacking = pg::call([this] {
    return pg::sql("SELECT topic FROM outbox._source_topic WHERE source = $1 AND lacks <> '{}'", source_.c_str());
  });
  lacking_.clear();
  add_topics(lacking, lacking_);
  transaction.commit();
  return changes.empty() ? std::nullopt : std::optional(guard_request(relay_, changes));
}

// The review that comes next finds out what the topics lack.
void Guard::take(const Answer& answer) {
  if (is_loaded_) return;
  const std::string_view remembered = read_guarded(answer);
  const process::Transaction transaction(true);
  const pg::Result topics = pg::call([&] {
    return pg::sql("SELECT outbox._load_guard($1, $2, $3::jsonb, $4)", source_.c_str(), relay_.c_str(), remembered,
                   most_guarded_topics);
  });
  add_topics(topics, topics_);
  transaction.commit();
  to_review_ = topics_;
  is_loaded_ = true;
}

}  // namespace outbox::relay
