#include <algorithm>
#include <utility>

#include "base/pg/sql.hpp"
#include "base/pg/text.hpp"
#include "base/process/process.hpp"
#include "base/process/transaction.hpp"
#include "operate/maintain/maintenance.hpp"

namespace outbox::maintain {

namespace {

constexpr std::chrono::seconds interval{2};

std::string waits_of(std::int32_t segment) {
  char text[400] = "";
  process::Transaction transaction(true);
  pg::call([segment, &text] {
    const char* sql = "SELECT w.waits_for FROM outbox._segment_waits() w WHERE w.segment OPERATOR(pg_catalog.=) $1";
    for (const pg::Row& row : pg::sql(GetActiveSnapshot(), sql, segment))
      if (const char* found = row.text(1)) pg::copy_text(text, found, sizeof text);
  });
  transaction.commit();
  return text;
}

}  // namespace

Clock::time_point WaitsFor::turn(const Overview& log, const Closing& closing, const Expiry& expiry,
                                 ArchiveStart& archive) {
  const auto left = std::ranges::find_if(log.segments, is_left_to_function);
  const auto failed = std::ranges::find_if(log.segments, [&log](const log::Entry& entry) {
    return is_left_to_function(entry) && entry.failures > 0 && entry.failed_at >= log.function_registered_at;
  });
  if (!expiry.error().empty()) return say(expiry.error(), Code::cannot_drop);
  if (log.unknown != 0)
    return say(
        "segment " + std::to_string(log.unknown) +
            " was restored without the tables of the extension, so its messages are not published: restore a dump "
            "that was made with pg_dump -e outbox, or DROP TABLE outbox._message_" +
            std::to_string(log.unknown),
        Code::unknown_segment);
  if (left != log.segments.end() && log.function_registered_at == 0)
    return say("outbox.archive_mode is function and there is none: SELECT outbox.set_archive_function(...)",
               Code::no_archive_function);
  if (failed != log.segments.end()) return look_up(failed->row.segment, Code::archive_failed);
  if (expiry.blocked() != 0) return look_up(expiry.blocked(), Code::segment_waits);
  if (archive.blocked())
    return say(std::string("the archive process cannot start: ") + process::no_process_slot, Code::no_process_slot);
  if (const log::Entry* segment = log.first_to_keep(); segment && archive.was_in_vain()) {
    // The next attempt may be a minute away: whoever is in the way is watched meanwhile.
    const bool waits = !reason_.empty();
    const auto next = look_up(segment->row.segment, Code::segment_waits);
    if (!reason_.empty()) return next_;
    if (!waits) return next;
    archive.at_once();
    return Clock::now();
  }
  if (closing.blocked() == 0) return say("", Code::none);
  return say("segment " + std::to_string(closing.blocked()) + " cannot be closed: somebody has locked the log",
             Code::log_locked);
}

Clock::time_point WaitsFor::say(std::string reason, Code code) {
  reason_ = std::move(reason);
  code_ = code;
  return never;
}

Clock::time_point WaitsFor::look_up(std::int32_t segment, Code code) {
  code_ = code;
  if (next_ > Clock::now()) return next_;
  next_ = Clock::now() + interval;
  const std::string waits = waits_of(segment);
  reason_ = waits.empty() ? "" : "segment " + std::to_string(segment) + " waits for " + waits;
  return never;
}

}  // namespace outbox::maintain
