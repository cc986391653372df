#include "base/pg/feature.hpp"

#include <algorithm>
#include <iterator>

#include "base/pg/lookup.hpp"

namespace outbox::pg {

namespace {

// A feature that consists only of functions has a marker of the same version.
struct Marker {
  Feature feature;
  const char* relation;
  const char* column = nullptr;
};

constexpr Marker markers[] = {
    {Feature::scheduled_messages, "_scheduled"},
    {Feature::deduplication, "_seen"},
    {Feature::alerts, "_alert"},
    {Feature::database_option, "_seen"},
    {Feature::sources, "_source"},
    {Feature::schemas, "_topic_schema"},
    {Feature::key_expiry, "_source"},
    {Feature::dead_letter_functions, "_source"},
    {Feature::subscribers, "_subscription", "role_id"},
    {Feature::checked_positions, "_subscription", "deduplicated"},
    {Feature::bound_roles, "_archive_function", "role_id"},
    {Feature::capture_state, "_difference"},
    {Feature::source_captures, "_source_capture"},
    {Feature::given_ids, "_found_topic"},
    {Feature::topic_plans, "_found_topic"},
    {Feature::payload_removal, "_topic", "keep_payload"},
    {Feature::schema_types, "_topic_schema", "message"},
    {Feature::wait_consumed, "_requested_ends"},
    {Feature::given_up_places, "_held_topic", "given_up_place"},
    {Feature::shapes, "_shapes"},
    {Feature::exclusions, "_generated_columns"},
    {Feature::mirror_problems, "_mirror_difference"},
    {Feature::followed_schemas, "_followed_schema"},
    {Feature::copy_gate, "_gate"},
    {Feature::marks, "_last_mark"},
    {Feature::resting_readers, "_sources", "stored_state"},
    {Feature::withheld_tables, "_withheld_table"},
    {Feature::crash_sentinel, "_crash_sentinel"},
    {Feature::withdrawals, "_withdrawn"},
    {Feature::own_lanes, "_own_lane"},
    {Feature::search_indexes, "_own_lane"},
    {Feature::allowed_columns, "_allowed_patterns"},
    {Feature::overdue_descriptions, "_allowed_patterns"},
    {Feature::ce_type, "_record_format"},
    {Feature::ignored_ce_type, "_topic_schema", "ignores_ce_type"},
    {Feature::inbox, "_inbox"},
    {Feature::missing_acks, "_missing_ack"},
    {Feature::saved_rules, "_rule_keeping"},
    {Feature::consumers, "_consumer_member"},
    {Feature::source_inboxes, "_allowed_reading"},
    {Feature::outcomes, "_outcome"},
    {Feature::unusable_rules, "_set_aside_rule"},
    {Feature::saved_alerts, "_unfinished_alerts"},
    {Feature::own_topics, "_topic_publishers"},
    {Feature::plain_acks, "_takes_plain_acks"},
};
static_assert(std::size(markers) == static_cast<std::size_t>(Feature::count));
static_assert(std::ranges::is_sorted(markers, {}, &Marker::feature));

bool remembered[std::size(markers)];

bool exists(const Marker& marker) {
  const Oid relation = relation_oid(marker.relation);
  return OidIsValid(relation) && (!marker.column || get_attnum(relation, marker.column) != InvalidAttrNumber);
}

}  // namespace

bool has(Feature feature) {
  const auto index = static_cast<std::size_t>(feature);
  return IsTransactionState() ? exists(markers[index]) : remembered[index];
}

void remember_features() { std::ranges::transform(markers, remembered, exists); }

}  // namespace outbox::pg
