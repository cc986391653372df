#include "table/compare/states.hpp"

#include <new>

#include "base/pg/error.hpp"
#include "base/pg/text.hpp"
#include "receive/fetch/arguments.hpp"
#include "table/capture/send/send.hpp"
#include "table/capture/state.hpp"
#include "table/mirror/change.hpp"

namespace outbox::compare {

namespace {

// Nothing equals a row without a message, or a record that cannot be read.
constexpr std::uint64_t failed_row = 1;
constexpr std::uint64_t unreadable_record = 2;

// Whoever reads through a description takes no default for an absent field.
std::vector<Digest::Column> columns_to_digest(const Published& published) {
  std::vector<Digest::Column> columns = published.columns;
  for (Digest::Column& column : columns) column.has_default &= published.description.columns.empty();
  return columns;
}

}  // namespace

std::string_view key_on_topic(const char* topic, std::string_view key) {
  const schema::Encoded encoded =
      schema::encode(topic, schema::Part::key, consume::bytea_of(key).datum, schema::Form::unknown);
  return encoded.misfit ? key : pg::view_of(encoded.bytes);
}

States::States(Published published)
    : topic_(std::move(published.topic)),
      origin_(std::move(published.origin)),
      is_debezium_(published.is_debezium),
      rows_since_ms_(published.rows_since_ms),
      digest_(columns_to_digest(published)),
      older_rows_(published.description) {
  pg::call([this] {
    has_schemas_ = schema::of_topic(topic_, schema::Part::key) || schema::of_topic(topic_, schema::Part::value);
    scratch_ = capture::make_row_context();
  });
}

void States::close() {
  keys_.close();
  pg::call([this] { MemoryContextDelete(scratch_); });
}

// Server code. The id of a schema and the times of an envelope do not count.
std::optional<std::string_view> States::row_in(std::string_view payload) const {
  const std::optional<std::string_view> json = schema::id_in(payload) != 0 ? schema::try_decode(payload) : payload;
  return json && is_debezium_ ? member_of(*json, "\"after\"") : json;
}

// Server code. A row takes the way of a message, through the schema and back, which may round its values.
std::string_view States::encoded(std::string_view payload) const {
  if (!has_schemas_) return payload;
  const schema::Encoded result =
      schema::encode(topic_, schema::Part::value, consume::bytea_of(payload).datum, schema::Form::text);
  return result.misfit ? payload : pg::view_of(result.bytes);
}

// Server code. nullopt for Debezium's envelope of a delete.
std::optional<std::uint64_t> States::digest_of(std::string_view payload, std::string_view json_nulls) {
  std::optional<std::string_view> json = row_in(payload);
  if (is_debezium_ && json == "null") return std::nullopt;
  pg::enter([&] { of_today_ = older_rows_.of_today(json.value_or(""), json_nulls); });
  if (of_today_) {
    json = is_debezium_ ? std::string_view(of_today_->json) : row_in(encoded(of_today_->json));
    json_nulls = of_today_->json_nulls;
  }
  return json ? digest_.of(*json, json_nulls).value_or(unreadable_record) : unreadable_record;
}

// A row without a key is missing, whatever the topic has.
KeyState States::state_without_key(std::string_view shown) {
  const std::int64_t key_at = keys_.append(shown);
  return {.key = {0, static_cast<std::uint64_t>(key_at)}, .digest = failed_row, .key_at = key_at};
}

KeyState States::state_of_row(std::string_view key, std::optional<std::string_view> payload,
                              std::string_view json_nulls) {
  KeyState state{.key = hash_of(has_schemas_ ? key_on_topic(topic(), key) : key),
                 .digest = failed_row,
                 .key_at = keys_.append(key)};
  if (payload) state.digest = digest_of(encoded(*payload), json_nulls).value_or(failed_row);
  return state;
}

KeyState States::state_of(const kafka::Record& record) {
  const std::string_view key = record.key.value_or("");
  KeyState state{hash_of(key),
                 static_cast<std::uint32_t>(record.partition),
                 KeyState::Of::tombstone,
                 Origin::unknown,
                 record.offset,
                 record.timestamp_ms};

  std::string_view json_nulls;
  for (const kafka::Record::Header& header : record.headers) {
    if (header.name == enqueue::json_nulls_header) json_nulls = header.value.value_or("");
    if (header.name == enqueue::origin_header && !origin_.empty())
      state.origin = header.value == origin_ ? Origin::own : Origin::other;
  }
  if (!record.payload) return state;
  const bool is_skipped = rows_since_ms_ > 0 && mirror::input_of(record).time_ms < rows_since_ms_;
  pg::call([&] {
    std::optional<std::uint64_t> digest;
    in_scratch([&] { digest = digest_of(*record.payload, json_nulls); });
    if (!digest) return;
    state.of = KeyState::Of::record;
    state.digest = is_skipped ? unreadable_record : *digest;
    state.key_at = keys_.append(key);
  });
  return state;
}

KeyState States::of_later_message(std::string_view key) {
  return {.key = hash_of(key), .of = KeyState::Of::later_message};
}

}  // namespace outbox::compare
