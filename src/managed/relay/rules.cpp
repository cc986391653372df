#include "managed/relay/rules.hpp"

#include <algorithm>

#include "base/pg/sql.hpp"
#include "base/process/transaction.hpp"

namespace outbox::relay {

using namespace std::chrono_literals;

namespace {

std::string text_in(const pg::Row& row, int column) {
  return std::string(pg::call([&] { return row.bytes(column); }));
}

// Server code.
pg::Row merge(const char* keeper, const SavedRules& saved, const char* noted_version) {
  const auto text = [](std::optional<std::string_view> given) {
    return given ? pg::Value(*given) : pg::Value(TEXTOID, 0, true);
  };
  const std::string_view bytes = saved.document.value_or("");
  const pg::Value document(BYTEAOID,
                           PointerGetDatum(cstring_to_text_with_len(bytes.data(), static_cast<int>(bytes.size()))),
                           !saved.document);
  return pg::sql("SELECT known, offer_stamp, offer, refusal FROM outbox._merge_rules($1, $2, $3, $4, $5)", keeper,
                 text(saved.stamp), document, text(saved.error), noted_version)[0];
}

}  // namespace

void Rules::reload() {
  const pg::Row found =
      pg::call([] { return pg::sql("SELECT source, version, is_loaded FROM outbox._look_at_rules()")[0]; });
  if (std::string keeper = text_in(found, 1); keeper != keeper_) {
    *this = {};
    keeper_ = std::move(keeper);
  }
  is_loaded_ |= found.boolean(3);
  if (!found.boolean(3)) look_soon();
  std::string version = text_in(found, 2);
  if (version == version_) return;
  const pg::Result sources = pg::call([] { return pg::sql("SELECT outbox._sources_with_withdrawals()"); });
  withdrawn_from_.clear();
  for (const pg::Row& row : sources) withdrawn_from_.insert(text_in(row, 1));
  count_unusable();
  version_ = std::move(version);
  changed_at_ = Clock::now();
  look_soon();
}

// In a transaction.
void Rules::count_unusable() {
  awaits_.clear();
  unusable_ = pg::call([] { return pg::sql("SELECT count(*) FROM outbox._set_aside_rule")[0].int8(1); });
  if (unusable_ == 0) return;
  const pg::Result first = pg::call([] {
    return pg::sql("SELECT format('%s \"%s\": %s', kind, name, reason) FROM outbox._set_aside_rule ORDER BY 1 LIMIT 1");
  });
  for (const pg::Row& row : first) first_unusable_ = printable(text_in(row, 1)).substr(0, 250);
}

bool Rules::is_awaited_by(std::string_view topic) {
  constexpr std::size_t most_remembered = 100'000;
  if (unusable_ == 0) return false;
  if (const auto found = awaits_.find(topic); found != awaits_.end()) return found->second;
  if (awaits_.size() >= most_remembered) awaits_.clear();
  std::optional<process::Transaction> transaction;
  if (!IsTransactionState()) transaction.emplace(true);
  const bool awaits = pg::call([topic] { return pg::sql("SELECT outbox._awaits_rule($1)", topic)[0].boolean(1); });
  if (transaction) transaction->commit();
  return awaits_[std::string(topic)] = awaits;
}

// The attempts take a twentieth of the time at most.
void Rules::retry_unusable() {
  const auto began = Clock::now();
  if (unusable_ == 0 || began < retry_at_) return;
  retry_at_ = began + 1s;
  const process::Transaction transaction(true);
  pg::call([] { pg::sql("SELECT outbox._retry_unusable_rules()"); });
  count_unusable();
  transaction.commit();
  retry_at_ = std::max(retry_at_, began + 20 * (Clock::now() - began));
}

bool Rules::are_fresh_since(Clock::time_point time) {
  if (keeper_.empty() || is_keeper_away_ || looked_at_ >= time) return true;
  look_soon();
  return false;
}

void Rules::confirm_withdrawals() {
  if (noted_version_ == version_) return;
  noted_version_ = version_;
  look_soon();
}

void Rules::warn_unless_saved() const {
  if (keeper_.empty() || !is_loaded_ || holds_files_) return;
  const process::Transaction transaction(true);
  pg::call([this] {
    if (pg::sql("SELECT FROM outbox.sources WHERE NOT rules_saved").count > 0)
      ereport(WARNING, (errmsg("outbox stops with rules that are not saved in source \"%s\"", keeper_.c_str()),
                        errhint("Repeat the latest pauses and changes on a relay that replaces this one.")));
  });
  transaction.commit();
}

// The keeper may have been restored.
void Rules::begin_session() {
  known_.clear();
  offer_.reset();
  look_soon();
}

Request Rules::request(const std::string& relay) {
  look_at_ = Clock::time_point::max();
  return rules_request(relay, known_, std::exchange(offer_, std::nullopt));
}

void Rules::take(const Answer& answer, Clock::time_point asked_at) {
  const SavedRules saved = read_saved_rules(answer);
  const process::Transaction transaction(true);
  const pg::Row merged = pg::call([&] { return merge(keeper_.c_str(), saved, noted_version_.c_str()); });
  const std::string refusal = printable(text_in(merged, 4));
  const bool is_merged = !merged.is_null(1);
  known_ = text_in(merged, 1);
  holds_files_ = pg::call([] { return pg::sql("SELECT FROM outbox._rule_keeping WHERE holds_files").count > 0; });
  if (!merged.is_null(3)) offer_ = {text_in(merged, 2), text_in(merged, 3)};
  count_unusable();
  transaction.commit();
  are_unreadable_ = !refusal.empty();
  if (are_unreadable_) throw Trouble(Code::awaits_rules, refusal);
  if (offer_ || !is_merged) look_at_ = std::min(look_at_, Clock::now() + (saved.error || !is_merged ? 1s : 0s));
  if (!is_merged) return;
  is_loaded_ = true;
  is_keeper_away_ = false;
  looked_at_ = asked_at;
}

}  // namespace outbox::relay
