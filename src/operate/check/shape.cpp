// Gets a sample of a topic, and says what consumers may expect of keys and headers because other producers send it.
#include <algorithm>

#include "base/kafka/words.hpp"
#include "operate/check/sample.hpp"

namespace outbox::check {

namespace {

// Text has no control characters, and UTF-8 no bytes from 0xF8. Small numbers begin with 0x00, and negative ones with 0xFF.
bool is_binary(const std::string& key) {
  return std::ranges::any_of(key, [](unsigned char byte) { return byte < ' ' || byte >= 0xF8; });
}

// Anybody who may write to the topic chooses these names, and they end up in a terminal and in a statement that is pasted.
std::string shown_name(const std::string& name) {
  constexpr std::size_t longest = 64;
  namespace words = kafka::words;
  std::string shown = name.substr(0, longest);
  for (char& c : shown)
    if (!words::is_small(c) && !words::is_capital(c) && !words::is_digit(c) && !words::has("_-.:/", {&c, 1})) c = '?';
  return name.size() > longest ? shown + "..." : shown;
}

struct CommonHeader {
  std::string name;
  bool is_constant;
};

// Without the names that are reserved for outbox: it sends "id" itself, and no message can be given the others.
std::vector<CommonHeader> common_headers(const std::vector<const SampledRecord*>& records) {
  std::vector<CommonHeader> common;
  for (const auto& [name, value] : records.front()->headers) {
    std::size_t present = 0;
    std::size_t equal = 0;
    for (const SampledRecord* record : records) {
      const auto found = record->headers.find(name);
      if (found == record->headers.end()) break;
      present++;
      if (found->second == value) equal++;
    }
    if (present == records.size() && name != "id" && !name.starts_with("outbox-"))
      common.push_back({name, equal == present});
  }
  return common;
}

void append_to_list(std::string& list, const std::string& item) { list += (list.empty() ? "" : ", ") + item; }

std::string advice_on_headers(const std::string& topic, const std::vector<CommonHeader>& headers) {
  std::string constant;
  std::string others;
  for (const auto& [name, is_constant] : headers) {
    if (is_constant && shown_name(name) == name)
      append_to_list(constant, '"' + name + R"(": "VALUE")");
    else
      append_to_list(others, shown_name(name));
  }
  std::string advice = "Consumers may need these headers.";
  if (!others.empty())
    advice += " Pass " + others + " to enqueue with headers => ..., or name the one that has the id as id_header.";
  if (!constant.empty())
    advice += " For those with one value in all records, fill it in and run: SELECT outbox.set_record_format('" +
              topic + "', headers => '{" + constant + "}');";
  return advice;
}

}  // namespace

std::optional<Finding> judge_keys(const Sample& sample) {
  std::size_t size = 0;
  std::size_t keyed = 0;
  std::size_t binary = 0;
  for (const SampledRecord& record : sample.records) {
    if (record.writer == Writer::outbox || record.key.empty()) continue;
    if (keyed++ > 0 && record.key.size() != size) return std::nullopt;
    size = record.key.size();
    if (is_binary(record.key)) binary++;
  }
  // Half of all random numbers of four bytes have no byte that gives them away.
  if ((size != 4 && size != 8) || binary * 4 < keyed) return std::nullopt;
  const std::string bytes = std::to_string(size);
  return Finding{"records", "keys", std::nullopt,
                 "the keys of " + count_of(keyed, "record") + " are " + bytes + " binary bytes, like those of Java's " +
                     (size == 8 ? "LongSerializer" : "IntegerSerializer"),
                 "outbox sends a number as text. For the same bytes, pass key => int" + bytes +
                     "send(id), and cast the payload to text, json or jsonb."};
}

std::optional<Finding> judge_headers(const Sample& sample) {
  constexpr std::size_t most_names = 20;
  std::vector<const SampledRecord*> records;
  for (const SampledRecord& record : sample.records)
    if (record.writer != Writer::outbox) records.push_back(&record);
  if (records.empty()) return std::nullopt;
  std::vector<CommonHeader> headers = common_headers(records);
  if (headers.empty()) return std::nullopt;
  const std::size_t count = headers.size();
  headers.resize(std::min(count, most_names));
  std::string names;
  for (const CommonHeader& header : headers) append_to_list(names, shown_name(header.name));
  if (count > most_names) names += " and " + std::to_string(count - most_names) + " more";
  return Finding{"records", "headers", std::nullopt,
                 "common to " + count_of(records.size(), "record") + " without an id made by outbox: " + names,
                 advice_on_headers(sample.topic, headers)};
}

}  // namespace outbox::check
