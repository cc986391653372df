#include "metrics.hpp"

namespace outbox::console {

namespace {

// A row is a sample: the comment lines of its family, and its own line. The format escapes backslashes and line feeds, and in
// labels also quotes; JSON's other escapes are errors in it.
constexpr const char* samples_sql = R"(
SELECT format(E'# HELP %1$s %2$s\n# TYPE %1$s %3$s\n', family, replace(replace(help, E'\\', E'\\\\'), E'\n', E'\\n'), type),
       format(E'%s%s %s\n', name, (
         SELECT '{' || string_agg(format('%s="%s"', l.key,
                         replace(replace(replace(l.value, E'\\', E'\\\\'), E'\n', E'\\n'), '"', E'\\"')), ',') || '}'
         FROM jsonb_each_text(labels) l), value),
       family
FROM (SELECT *, CASE type WHEN 'histogram' THEN regexp_replace(name, '_(bucket|sum|count)$', '') ELSE name END AS family
      FROM outbox.metrics) m)";

enum Column { comments, sample, family };

}  // namespace

// The view keeps the rows of a family together.
std::string scrape(Session& session) {
  std::string text;
  std::string last_family;
  for (const auto& row : session.run(samples_sql)) {
    if (row[family] != last_family) text += row[comments];
    last_family = row[family];
    text += row[sample];
  }
  return text;
}

}  // namespace outbox::console
