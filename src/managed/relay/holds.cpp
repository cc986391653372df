#include "managed/relay/holds.hpp"

#include "base/pg/sql.hpp"
#include "base/process/transaction.hpp"

namespace outbox::relay {

bool Holds::has(const SourceRow& row) const {
  const auto found = by_topic_.find(row.topic);
  return found != by_topic_.end() && row.id > found->second.above;
}

// A transaction that commits late lowers the id. The release then brings some rows again, which the relay recognises.
void Holds::add(const SourceRow& row, Lack lack) {
  if (has(row)) return;
  is_unstored_ |= by_topic_.insert_or_assign(std::string(row.topic), Hold{row.id - 1, lack}).second;
  is_untold_ = true;
}

bool Holds::release(const std::function<Lack(std::string_view topic)>& lack_of) {
  for (auto& [topic, hold] : by_topic_) {
    const Lack before = std::exchange(hold.lack, lack_of(topic));
    is_unstored_ |= hold.lack != before;
  }
  if (std::erase_if(by_topic_, [](const auto& held) { return held.second.lack == Lack::nothing; }) == 0) return false;
  is_untold_ = is_unstored_ = true;
  return true;
}

Request Holds::request(const std::string& relay) {
  is_untold_ = false;
  return hold_request(relay, as_json([](const Hold& hold) { return std::to_string(hold.above); }));
}

void Holds::store(const std::string& source) {
  if (!is_unstored_) return;
  const std::string json =
      as_json([](const Hold& hold) { return std::string(hold.lack == Lack::room ? "true" : "false"); });
  const process::Transaction transaction(true);
  pg::call([&] { pg::sql("SELECT outbox._note_holds($1, $2::jsonb)", source.c_str(), json.c_str()); });
  transaction.commit();
  is_unstored_ = false;
}

std::string Holds::as_json(std::string (*value_of)(const Hold&)) const {
  std::string members;
  for (const auto& [topic, hold] : by_topic_)
    members += (members.empty() ? "\"" : ",\"") + topic + "\":" + value_of(hold);
  return "{" + members + "}";
}

}  // namespace outbox::relay
