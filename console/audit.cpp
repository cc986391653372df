#include "audit.hpp"

#include <array>
#include <ctime>
#include <iostream>

namespace outbox::console {

namespace {

constexpr const char* subject_sql = R"(
SELECT coalesce(jsonb_object_agg(key, CASE WHEN length(value::text) > 8000 THEN to_jsonb(left(value::text, 8000) || '...') ELSE value END), '{}')
FROM (SELECT * FROM jsonb_each($1::jsonb)
      WHERE key = ANY ('{id, ids, topic, to, name, table, source, paused, deletes, error_code, until, reason}')
      UNION ALL
      SELECT 'corrected', jsonb_agg(part) FROM unnest('{key, payload}'::text[]) AS part
      WHERE $1::jsonb -> 'corrections' ?| ARRAY[part, part || '_base64'] HAVING count(*) > 0
      UNION ALL
      SELECT 'corrected_topic', $1::jsonb #> '{corrections, topic}' WHERE $1::jsonb -> 'corrections' ? 'topic') AS member)";

}  // namespace

std::string json_string(std::string_view text) {
  std::string quoted = "\"";
  for (const char c : text) {
    if (c == '"' || c == '\\') quoted += '\\';
    quoted += static_cast<unsigned char>(c) < ' ' ? ' ' : c;
  }
  return quoted + '"';
}

void Deed::log(std::string_view outcome, const std::string& answer) const {
  const bool is_count = !answer.empty() && answer.find_first_not_of("0123456789") == std::string::npos;
  const std::string count = is_count ? R"(, "count": )" + answer : "";
  const std::time_t now = std::time(nullptr);
  std::tm utc{};
  std::array<char, 32> time{};
  (void)std::strftime(time.data(), time.size(), "%FT%TZ", gmtime_r(&now, &utc));
  std::cout << R"({"time": )" + json_string(time.data()) + R"(, "role": )" + json_string(role) + R"(, "database": )" +
                   json_string(database.label) + R"(, "action": )" + json_string(action) + R"(, "subject": )" +
                   subject + R"(, "outcome": )" + json_string(outcome) + count + "}\n"
            << std::flush;
}

std::string subject_of(const std::string& body, Session& session) {
  return session.run(subject_sql, {body}).at(0).at(0);
}

}  // namespace outbox::console
