#include "managed/relay/holds.hpp"

#include "base/pg/feature.hpp"
#include "base/pg/sql.hpp"
#include "base/process/transaction.hpp"

namespace outbox::relay {

bool Holds::has(const SourceRow& row) const {
  const auto found = above_.find(row.topic);
  return found != above_.end() && row.id > found->second;
}

// A transaction that commits late lowers the id. The release then brings some rows again, which the relay recognises.
void Holds::add(const SourceRow& row) {
  if (has(row)) return;
  is_unstored_ |= above_.insert_or_assign(std::string(row.topic), row.id - 1).second;
  is_untold_ = true;
}

bool Holds::release_unless(const std::function<bool(std::string_view topic)>& must_stay) {
  if (std::erase_if(above_, [&](const auto& hold) { return !must_stay(hold.first); }) == 0) return false;
  is_untold_ = is_unstored_ = true;
  return true;
}

Request Holds::request(const std::string& relay) {
  is_untold_ = false;
  return hold_request(relay, as_json());
}

void Holds::store(const std::string& source) {
  if (!is_unstored_) return;
  const std::string json = as_json();
  const process::Transaction transaction(true);
  pg::call([&] {
    if (pg::has(Feature::saved_rules))
      pg::sql("SELECT outbox._note_holds($1, $2::jsonb)", source.c_str(), json.c_str());
  });
  transaction.commit();
  is_unstored_ = false;
}

std::string Holds::as_json() const {
  std::string members;
  for (const auto& [topic, id] : above_)
    members += (members.empty() ? "\"" : ",\"") + topic + "\":" + std::to_string(id);
  return "{" + members + "}";
}

}  // namespace outbox::relay
