#include "managed/relay/protocol.hpp"

#include <algorithm>
#include <cstring>
#include <utility>

#include "managed/relay/wire.hpp"
#include "version.hpp"

namespace outbox::relay {

namespace {

constexpr int most_rows = 10'000;
constexpr std::size_t longest_version = 20;
constexpr std::size_t chunk_bytes = 4'000'000;
// More than the largest message of a source. With the rows before it, such a row stays below AnswerLimit::messages.
constexpr std::size_t largest_row = 72'000'000;
constexpr std::size_t largest_document = 16UL * 1024 * 1024;  // outbox._offer_rules() offers none that is larger

// The columns after the id.
void read_message(Fields& fields, SourceRow& row) {
  std::memcpy(row.message_id.data(), fields.exactly(row.message_id.size()).data(), row.message_id.size());
  row.enqueued_at = fields.integer(8);
  row.is_text = fields.integer(1) != 0;
  constexpr std::size_t longest_topic = 1000;  // Any longer one is just as illegal.
  row.topic = fields.bytes().value_or("").substr(0, longest_topic);
  for (auto* field : {&row.key, &row.payload, &row.headers, &row.dead_reason}) *field = fields.bytes();
}

// The relay works on a chunk in one turn and one transaction, while its other sources wait. The script ends a chunk at
// about half of these bounds, so only rows that are larger than they say reach them.
class ChunkLoad {
 public:
  // False if the row is left for the next chunk. The first row never is.
  bool add(SourceRow& row) {
    const bool is_first = bytes_ == 0;
    const bool is_full = bytes_ >= 2 * chunk_bytes;
    row.weight_of_headers = weight_of_json(row.headers.value_or(""));
    weight_ += row.weight_of_headers;
    bytes_ += 1 + row.topic.size() + row.size();
    return is_first || (!is_full && weight_ <= heaviest_json);
  }

 private:
  std::size_t bytes_ = 0;
  std::size_t weight_ = 0;
};

Parameter message_ids_of(std::span<const Settlement> rows) {
  ArrayWriter ids(Type::uuid);
  for (const Settlement& row : rows)
    ids.add_bytes(std::string_view(reinterpret_cast<const char*>(row.message_id.data()), row.message_id.size()));
  return ids.finish();
}

void add_ids(Request& request, std::span<const Settlement> rows) {
  ArrayWriter ids(Type::bigint);
  for (const Settlement& row : rows) ids.add_integer(row.id);
  request.parameters.push_back(ids.finish());
  request.parameters.push_back(message_ids_of(rows));
}

}  // namespace

// A proxy that keeps a client on its session once it has changed a setting is as good as a pooler in session mode.
// The session may still be one that a pooler lends to applications, so its search_path stays and names are qualified.
// The version is read from the definition of outbox.backlog, because to select it would count all waiting messages.
// pg_get_viewdef() runs a query with unqualified operators, so the search_path is set for this transaction.
Request greeting_request() {
  return {R"(
    SELECT pg_catalog.pg_backend_pid(),
           CASE WHEN pg_catalog.to_regproc('outbox._take') IS NOT NULL THEN pg_catalog.concat(pg_catalog.substring(
             pg_catalog.pg_get_viewdef(pg_catalog.to_regclass('outbox.backlog')), $1::pg_catalog.text)) END,
           pg_catalog.pg_postmaster_start_time(), pg_catalog.current_database()
    FROM pg_catalog.set_config('outbox_source.greeted', 'on', false) AS greeted,
         pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true) AS path,
         pg_catalog.set_config('lock_timeout', '1s', true) AS patience)",
          {{R"('([0-9.]+)'\S* AS "?version)"}}};
}

Greeted read_greeted(const Answer& answer) {
  Fields fields(answer, 0, 4);
  Greeted greeted;
  greeted.pid = fields.integer(4);
  if (const auto version = fields.bytes()) greeted.version = printable(version->substr(0, longest_version));
  greeted.server = fields.exactly(8);
  greeted.server += fields.word();
  return greeted;
}

std::optional<Greeted> greet(Link& link) {
  if (const Answer answer = link.step()) return read_greeted(answer);
  if (link.is_idle()) link.send(greeting_request());
  return std::nullopt;
}

// This is a session's first request after the greeting, so it sets the search_path for all others. Otherwise whoever may
// create a function or operator in a schema of that path could have it run as the relay's role.
Request take_request(const std::string& relay, std::chrono::milliseconds timeout) {
  return {
      "SELECT holder, pid, wait_ms, pg_catalog.current_setting('outbox_source.is_handed_over', true) "
      "FROM outbox._take($1, $2), "
      "pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', false) AS path, "
      "pg_catalog.set_config('outbox_source.relay_version', $3, false) AS version",
      {{relay}, milliseconds(timeout), {sql_version}}};
}

Taken read_taken(const Answer& answer) {
  Fields fields(answer, 0, 4);
  Taken taken;
  if (const auto holder = fields.bytes()) taken.other_relay = printable(*holder);
  taken.pid = fields.integer(4);
  taken.wait = std::chrono::milliseconds(fields.integer(4));
  taken.is_handed_over = fields.bytes() == "true";
  return taken;
}

Request window_request(const std::string& relay, const std::string& seen) {
  return {"SELECT * FROM outbox._open_window($1, $2)", {{relay}, unless_empty(seen)}};
}

Request await_request(const std::string& relay, const std::string& seen, Clock::duration wait, Clock::duration step) {
  return {"CALL outbox._await_window($1,$2,$3,$4,NULL,NULL,NULL,NULL,NULL)",
          {{relay}, unless_empty(seen), milliseconds(wait), milliseconds(step)}};
}

Window read_window(const Answer& answer, std::string seen) {
  Fields fields(answer, 0, 5);
  Window window{std::move(seen),        std::string(fields.bytes().value_or("")),
                fields.integer(8),      fields.integer(8),
                fields.integer(1) != 0, fields.time()};
  if (window.end.empty()) refuse_answer();
  return window;
}

// The LIMIT is most_rows. libpq takes four times as much memory for a row of NULLs as the row has in the answer.
Request fetch_request(const std::string& relay, const Window& window, bool with_dead) {
  return {"SELECT * FROM outbox._fetch($1, $2, $3, $4, $5, $6, $7) LIMIT 10000",
          {{relay},
           unless_empty(window.seen),
           unless_empty(window.end),
           {std::to_string(window.after_id)},
           {std::to_string(window.last_id)},
           flag(window.few),
           flag(with_dead)},
          AnswerLimit::messages};
}

Request measured_fetch_request(const std::string& relay, const Window& window, bool with_dead) {
  Window part = window;
  if (window.span > 0 && window.span < window.last_id - window.after_id) {
    part.last_id = window.after_id + window.span;
    part.few = false;  // a window of few rows is read to its end
  }
  Request request = fetch_request(relay, part, with_dead);
  request.sql = R"(
    SELECT id, message_id, enqueued_at, is_text, CASE WHEN body <= $9 THEN topic END, CASE WHEN body <= $9 THEN key END,
           CASE WHEN body <= $9 THEN payload END, CASE WHEN bytes <= $9 THEN headers END, substr(dead_reason, 1, 400),
           CASE WHEN bytes > $9 THEN bytes END
    FROM (SELECT f.*, body, bytes, sum(bytes) OVER (ROWS UNBOUNDED PRECEDING) - bytes AS bytes_before
          FROM outbox._fetch($1, $2, $3, $4, $5, $6, $7) f,
               LATERAL (SELECT coalesce(length(topic), 0)::bigint + coalesce(length(key), 0) + coalesce(length(payload), 0)) b (body),
               LATERAL (SELECT body + coalesce(length(headers), 0)) a (bytes)) m
    WHERE bytes_before < $8
    LIMIT 10000)";
  request.parameters.push_back({std::to_string(chunk_bytes)});
  request.parameters.push_back({std::to_string(largest_row)});
  return request;
}

Request fetch_by_ids_request(const std::string& relay, std::span<const std::int64_t> ids) {
  ArrayWriter array(Type::bigint);
  for (const std::int64_t id : ids) array.add_integer(id);
  return {"SELECT * FROM outbox._fetch_by_ids($1, $2) LIMIT 10000", {{relay}, array.finish()}, AnswerLimit::messages};
}

Chunk read_chunk(const Answer& answer, const Window& window) {
  const bool is_measured = PQnfields(answer.get()) == 10;
  std::size_t bytes = 0;
  const int count = PQntuples(answer.get());
  if (count == 0 || count > most_rows) refuse_answer();
  Chunk chunk{{}, window.after_id};
  ChunkLoad load;
  for (int i = 0; i < count; i++) {
    Fields fields(answer, i, is_measured ? 10 : 9);
    SourceRow row;
    row.id = fields.integer(8);
    if (row.id <= chunk.reached_id) refuse_answer();
    const std::int64_t before = std::exchange(chunk.reached_id, row.id);
    if (fields.is_null()) continue;
    read_message(fields, row);
    if (!load.add(row)) {
      chunk.reached_id = before;
      break;
    }
    if (is_measured) row.excessive_size = fields.integer(8);
    bytes += row.excessive_size != 0 ? chunk_bytes : row.topic.size() + row.size();
    chunk.rows.push_back(row);
  }
  // The source has also read the rows that were cut off. It would read them again for each chunk if the next request had no end.
  if (bytes >= chunk_bytes)
    chunk.next_span = 2 * std::min<std::int64_t>(chunk.reached_id - chunk.rows.front().id + 1, most_rows);
  return chunk;
}

Request poll_request(const std::string& relay, const std::string& seen) {
  return {"SELECT * FROM outbox._poll($1, $2) LIMIT 10001", {{relay}, {seen}}, AnswerLimit::messages};
}

std::optional<std::pair<Window, Chunk>> read_polled(const Answer& answer, const std::string& seen) {
  const int count = PQntuples(answer.get());
  if (count > most_rows) refuse_answer();
  Window window{.seen = seen, .end = "", .few = true};
  Chunk chunk;
  ChunkLoad load;
  for (int i = 0; i < count; i++) {
    Fields fields(answer, i, 11);
    window.end = fields.bytes().value_or("");
    window.opened_at = fields.time();
    if (!window.end.empty()) break;
    chunk.rows.emplace_back().id = fields.integer(8);
    read_message(fields, chunk.rows.back());
    if (!load.add(chunk.rows.back())) return std::nullopt;
  }
  if (window.end.empty()) return std::nullopt;
  std::ranges::sort(chunk.rows, {}, &SourceRow::id);
  for (const SourceRow& row : chunk.rows)
    if (row.id <= std::exchange(chunk.reached_id, row.id)) refuse_answer();
  window.after_id = chunk.rows.empty() ? 0 : chunk.rows.front().id - 1;
  window.last_id = chunk.reached_id;
  return std::pair(std::move(window), std::move(chunk));
}

Request settle_request(const std::string& relay, std::vector<Settlement> rows) {
  const auto order = [](const Settlement& row) { return std::pair(!row.dead_reason.empty(), row.id); };
  std::ranges::sort(rows, {}, order);
  const auto first_dead = std::ranges::find_if(rows, [](const Settlement& row) { return !row.dead_reason.empty(); });
  const std::span<const Settlement> dead(first_dead, rows.end());
  Request request{"SELECT outbox._settle($1, $2, $3, $4, $5, $6)", {{relay}}};
  add_ids(request, {rows.begin(), first_dead});
  add_ids(request, dead);
  ArrayWriter reasons(Type::text);
  for (const Settlement& row : dead) reasons.add_bytes(row.dead_reason);
  request.parameters.push_back(reasons.finish());
  std::erase_if(rows, [](const Settlement& row) { return !row.is_discarded; });
  if (!rows.empty()) {
    request.sql = "SELECT outbox._settle($1, $2, $3, $4, $5, $6) FROM outbox._note_discarded($1, $7)";
    request.parameters.push_back(message_ids_of(rows));
  }
  return request;
}

Request count_request() { return {"SELECT * FROM outbox._count_waiting()", {}}; }

Count read_count(const Answer& answer) {
  Fields fields(answer, 0, 3);
  return {fields.integer(8), fields.time(), fields.time()};
}

Request captures_request(const std::string& relay, const std::string& digest, std::optional<std::int64_t> after,
                         const std::string& news) {
  return {"SELECT digest, textsend(tables), reached, textsend(problems) FROM outbox._captured_tables($1, $2, $3, $4)",
          {{relay}, {digest}, unless_empty(after ? std::to_string(*after) : ""), unless_empty(news)},
          AnswerLimit::document};
}

CapturedTables read_captures(const Answer& answer) {
  Fields fields(answer, 0, 4);
  return {fields.word(), std::optional<std::string>(fields.json()), fields.integer(8),
          std::optional<std::string>(fields.json())};
}

// This request may come before the one that sets the search_path.
Request rules_request(const std::string& relay, const std::string& known, std::optional<Revision> offer) {
  Request request{"SELECT stamp, document, error FROM outbox._swap_rules($1, $2, $3, $4)",
                  {{relay}, {known}, {offer ? offer->stamp : ""}, {"", Parameter::Format::null}},
                  AnswerLimit::document};
  if (offer) request.parameters.back() = {std::move(offer->document), Parameter::Format::binary};
  return request;
}

SavedRules read_saved_rules(const Answer& answer) {
  Fields fields(answer, 0, 3);
  // A relay may have saved a document of the largest size that has nothing but short rules.
  const SavedRules saved{fields.bytes(), fields.json(4 * heaviest_json), fields.bytes()};
  if (saved.stamp.value_or("").size() > 100 || saved.document.value_or("").size() > largest_document) refuse_answer();
  return {saved.stamp, saved.document, saved.error ? std::optional(saved.error->substr(0, 400)) : std::nullopt};
}

Request guard_request(const std::string& relay, const std::string& changes) {
  return {"SELECT outbox._guard_topics($1, $2)", {{relay}, unless_empty(changes)}, AnswerLimit::document};
}

std::string_view read_guarded(const Answer& answer) {
  const std::string_view json = Fields(answer, 0, 1).json().value_or("");
  // The server reads a string as an array where it expects one, so the commas in strings count here too.
  if (json.empty() || std::cmp_greater(std::ranges::count(json, ','), heaviest_json)) refuse_answer();
  return json;
}

Request hold_request(const std::string& relay, const std::string& ids_by_topic) {
  return {"SELECT outbox._hold_topics($1, $2)", {{relay}, {ids_by_topic}}};
}

Request give_up_request(const std::string& relay) { return {"SELECT outbox._give_up($1)", {{relay}}}; }

Request tidy_request(const std::string& relay, bool old_keys) {
  return {old_keys ? "SELECT more, current_setting('outbox_source.version', true), "
                     "current_setting('outbox_source.has_subscriptions', true) FROM outbox._tidy($1, $2)"
                   : "SELECT outbox._tidy($1, $2)",
          {{relay}, flag(old_keys)}};
}

Tidied read_tidied(const Answer& answer) {
  const bool has_version = PQnfields(answer.get()) == 3;
  Fields fields(answer, 0, has_version ? 3 : 1);
  Tidied tidied{fields.integer(1) != 0, std::nullopt};
  if (!has_version) return tidied;
  tidied.version = printable(fields.bytes().value_or("").substr(0, longest_version));
  tidied.has_subscriptions = fields.bytes() == "true";
  return tidied;
}

bool is_newer(const std::string& version) { return strverscmp(version.c_str(), sql_version) > 0; }

bool is_older(const std::string& version) { return strverscmp(version.c_str(), sql_version) < 0; }

}  // namespace outbox::relay
