// Gets a sample of a topic, and says whether outbox would send its keys to the partitions that they are in.
#include <algorithm>
#include <limits>
#include <set>

#include "operate/check/fit.hpp"
#include "operate/check/sample.hpp"

namespace outbox::check {

namespace {

using kafka::Partitioner;

Finding placement_row(std::optional<bool> ok, std::string seen, std::string advice = {}) {
  return {"records", "partitioner", ok, std::move(seen), std::move(advice)};
}

std::vector<Placement> placements_in(const Sample& sample, bool of_outbox) {
  std::size_t bytes_left = std::size_t{64} * 1024;  // each key may be hashed some thousand times
  std::set<Placement> distinct;
  for (const SampledRecord& record : sample.records) {
    if ((record.writer == Writer::outbox) != of_outbox || record.key.empty() || record.key.size() > bytes_left)
      continue;
    if (distinct.emplace(record.key, record.partition).second) bytes_left -= record.key.size();
  }
  return {distinct.begin(), distinct.end()};
}

// Of equally good ones it is the rule's.
Fit best_fit(const std::vector<Placement>& placements, std::int32_t partitions, Partitioner rule) {
  Fit best = fit_of(rule, placements, partitions);
  for (const Partitioner partitioner : kafka::partitioners) {
    if (partitioner == rule) continue;
    const Fit fit = fit_of(partitioner, placements, partitions);
    if (std::pair(fit.explains_most, fit.bits) > std::pair(best.explains_most, best.bits)) best = fit;
  }
  return best;
}

std::string describe_fit(const Fit& fit, const std::string& keys, std::int32_t partitions) {
  std::string earlier;
  for (const std::int32_t count : fit.counts)
    if (count != partitions) earlier += (earlier.empty() ? "" : " or ") + std::to_string(count);
  return std::string(kafka::name_of(fit.partitioner)) + " has placed " + std::to_string(fit.explained) + " of " + keys +
         (earlier.empty() ? "" : ", some or all of them when the number of partitions was " + earlier);
}

Finding compare_with_rule(const Sample& sample, const std::vector<Placement>& placements, const Fit& best,
                          Partitioner rule) {
  constexpr std::size_t enough_to_exclude = 10;
  const std::string keys = count_of(placements.size(), "key");
  if (best.is_convincing() && best.partitioner == rule)
    return placement_row(true, describe_fit(best, keys, sample.partitions) + "; outbox uses it, too");
  const std::size_t moved = placements.size() - count_in_place(rule, placements, sample.partitions);
  const std::string effect = "; outbox uses " + std::string(kafka::name_of(rule)) + ", which sends " +
                             std::to_string(moved) + " of them to another partition";
  if (best.is_convincing())
    return placement_row(false, describe_fit(best, keys, sample.partitions) + effect,
                         "To keep the keys in their partitions, run: SELECT outbox.set_record_format('" + sample.topic +
                             "', partitioner => '" + std::string(kafka::name_of(best.partitioner)) + "');");
  // With few partitions, their earlier numbers explain most keys by chance.
  if ((best.explains_most ? placements.size() - best.explained : placements.size()) < enough_to_exclude)
    return placement_row(std::nullopt, "the partitioner cannot be recognized from " + keys + effect);
  return placement_row(
      false, "none of outbox's three partitioners explains the partitions of " + keys + effect,
      "To keep the keys in their partitions, compute the partition as the other producer does, and pass "
      "it in the header outbox-partition. Also see whether several producers use different partitioners.");
}

// Whether outbox has taken over. A few messages, such as those of a trial, do not count.
bool has_outbox_taken_over(const Sample& sample) {
  constexpr std::ptrdiff_t enough = 10;
  std::int64_t last_of_others = std::numeric_limits<std::int64_t>::min();
  for (const SampledRecord& record : sample.records)
    if (record.writer != Writer::outbox && !record.key.empty())
      last_of_others = std::max(last_of_others, record.timestamp_ms);
  return std::ranges::count_if(sample.records, [&](const SampledRecord& record) {
           return record.writer == Writer::outbox && record.timestamp_ms > last_of_others;
         }) >= enough;
}

// The header outbox-partition is not sent, so such records look misplaced. They are no fault, and neither is an earlier rule.
Finding as_own_records(Finding finding, const std::string& sign) {
  finding.seen += "; the records have " + sign;
  if (finding.ok != false) return finding;
  finding.ok = std::nullopt;
  finding.advice =
      "If outbox has written them, with the header outbox-partition or an earlier rule, nothing is to be done. " +
      finding.advice;
  return finding;
}

Finding as_records_of_others(Finding finding, const Sample& sample, const Fit& best) {
  if (finding.ok != false) return finding;
  const auto is_of_other = [](const SampledRecord& record) { return record.writer == Writer::other; };
  if (!best.explains_most && std::ranges::none_of(sample.records, is_of_other))
    return as_own_records(std::move(finding), "a UUID in the header id, as those of outbox do");
  if (!has_outbox_taken_over(sample)) return finding;
  finding.ok = std::nullopt;
  finding.seen += "; only outbox has written keys since";
  finding.advice = "The keys have moved already, and a change would move them back. " + finding.advice;
  return finding;
}

}  // namespace

Finding judge_placement(const Sample& sample, Partitioner rule) {
  if (sample.partitions == 1) return placement_row(true, "the topic has one partition, so no key can move");
  std::vector<Placement> placements = placements_in(sample, false);
  const bool are_own = placements.empty();
  if (are_own) placements = placements_in(sample, true);
  if (placements.empty())
    return placement_row(std::nullopt, "no key to compare in " + count_of(sample.records.size(), "record"));
  const Fit best = best_fit(placements, sample.partitions, rule);
  Finding finding = compare_with_rule(sample, placements, best, rule);
  return are_own ? as_own_records(std::move(finding), "ids as outbox makes them")
                 : as_records_of_others(std::move(finding), sample, best);
}

}  // namespace outbox::check
