#include "managed/relay/captures.hpp"

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "base/process/transaction.hpp"
#include "managed/relay/checks.hpp"
#include "table_hooks.hpp"

namespace outbox::relay {

using namespace std::chrono_literals;

bool Captures::must_ask_before(std::span<const SourceRow> rows) {
  for (const SourceRow& row : rows)
    if (row.headers.value_or("").find(R"("op": )") != std::string_view::npos && !known_.contains(row.topic) &&
        has_legal_topic(row))
      unknown_.emplace(row.topic);
  return !unknown_.empty();
}

// A request that fails is not repeated at once, so it cannot keep the messages from leaving. A single failure may only have been a restart.
Request Captures::request(const std::string& relay) {
  constexpr std::size_t most_topics = 100'000;
  if (known_.size() > most_topics) known_.clear();
  looks_ = unknown_.empty();
  known_.merge(unknown_);
  unknown_.clear();
  if (looks_) look_at_ = Clock::now() + (is_unanswered_ ? 3 * pause_ : pause_ / 8);
  const process::Transaction transaction(true);
  std::string news(pg::call([this] { return pg::sql(table_hooks::news_for_source, source_.c_str())[0].bytes(1); }));
  transaction.commit();
  // A topic that is lost again makes the same news.
  const bool is_new = told_ != news || !news.starts_with(R"({"lost": [])");
  news_ = news;
  is_unanswered_ = true;
  return captures_request(relay, digest_, looks_ ? std::optional(reached_) : std::nullopt, is_new ? news : "");
}

// The source spends a hundredth of its time on this at most. While the follower works there it may be a tenth, since tasks wait for
// topics, schemas and differences that only this call passes on.
void Captures::take(const Answer& answer, Clock::duration took) {
  const auto began = Clock::now();
  const CapturedTables captured = read_captures(answer);
  const process::Transaction transaction(true);
  const pg::Result topics = pg::call([&] {
    const auto text = [](const std::optional<std::string>& utf8) {
      return utf8 ? pg_any_to_server(utf8->c_str(), static_cast<int>(utf8->size()), PG_UTF8) : nullptr;
    };
    return pg::sql(table_hooks::store_tables_of_source, source_.c_str(), news_.c_str(), text(captured.tables),
                   int64{looks_ ? reached_ : INT64_MAX}, int64{captured.reached}, text(captured.problems));
  });
  for (const pg::Row& row : topics) known_.emplace(pg::call([&] { return row.bytes(1); }));
  transaction.commit();
  digest_ = captured.digest;
  told_ = news_;
  is_unanswered_ = false;
  const auto now = Clock::now();
  // The other sources have waited meanwhile, and a source can ask for the next look with each answer.
  rested_at_ = now + 4 * (now - began) - 1s;
  const auto has_member = [&captured](const char* name) {
    return captured.problems && captured.problems->find(name) != std::string::npos;
  };
  is_followed_ = has_member(R"("pulse": )");
  if (is_followed_ && has_member(R"("follow": )")) busy_until_ = now + 30s;
  if (looks_) {
    reached_ = captured.reached;
    look_at_ =
        now + std::max<Clock::duration>(reached_ == 0 ? pause_ : 0ms, std::min<Clock::duration>(100 * took, pause_));
  }
  if (now < busy_until_) look_at_ = std::min(look_at_, now + std::max<Clock::duration>(10 * took, 500ms));
}

}  // namespace outbox::relay
