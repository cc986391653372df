#include "send/deliver/gates/cluster_gate.hpp"

#include <vector>

#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "base/process/transaction.hpp"
#include "base/shared/sources.hpp"

namespace outbox::deliver {

// The letter of a source that was dropped waits for nothing.
void find_sources_of_letters(claim::Batch& batch) {
  static pg::Statement select{
      "SELECT resent.place, source.name "
      "FROM pg_catalog.unnest($1) WITH ORDINALITY AS resent (message_id, place) "
      "JOIN outbox._source AS source ON source.name = ("
      "  SELECT letter.headers ->> 'outbox-source' FROM outbox._dead_letter AS letter "
      "  WHERE letter.message_id = resent.message_id AND letter.replayed = '')"};
  std::vector<claim::Origin*> resent;
  for (claim::Origin& origin : batch.origins)
    if (origin.is_resent) resent.push_back(&origin);
  if (resent.empty()) return;
  const auto id_of = [](const claim::Origin* one) {
    return pg::Value(UUIDOID, PointerGetDatum(one->message_id.data()));
  };
  const process::Transaction transaction(true);
  const char* last = "";
  for (const pg::Row& row :
       pg::call([&] { return pg::has_row("_source") ? select(pg::array(resent, id_of)) : pg::Result{}; })) {
    const char* name = pg::call([&row] { return row.text(2); });
    if (strcmp(name, last) != 0) last = batch.arena.copy(name, strlen(name) + 1).data();
    resent[row.int8(1) - 1]->source_of_letter = last;
  }
  transaction.commit();
}

bool ClusterGate::passes(const char* source) {
  const bool is_open = shared::may_use_kafka(source, {cluster_of(servers_.find({}))});
  source_ = is_open ? source : nullptr;
  is_closed_ |= !is_open;
  return is_open;
}

const std::string* ClusterGate::reason_to_withhold(const char* source_of_letter) {
  if (source_of_letter == source_) return nullptr;
  const shared::ReachedKafka reached{cluster_of(servers_.find({}))};
  if (reached.cluster.empty() || shared::may_use_kafka(source_of_letter, reached)) return nullptr;
  reason_ = std::string("a resent dead letter waits until source \"") + source_of_letter +
            "\" has admitted this relay and its Kafka cluster: see outbox.sources";
  return &reason_;
}

}  // namespace outbox::deliver
