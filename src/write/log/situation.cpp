#include "write/log/situation.hpp"

#include "base/pg/lookup.hpp"
#include "base/pg/sql_version.hpp"
#include "settings.hpp"
#include "version.hpp"
#include "write/log/other_server.hpp"

namespace outbox::log {

using shared::WorkerState;

namespace {

const char* missing_part() {
  static const char* const parts[] = {"_identity",     "_segment",  "_segment_event", "_layout",   "_archive_function",
                                      "_lane",         "_message",  "_message_id",    "_progress", "_dead_letter",
                                      "_pause",        "_topic",    "_held_topic",    "_parked",   "_parked_message",
                                      "_parked_place", "_overtaken"};
  for (const char* part : parts)
    if (!OidIsValid(pg::relation_oid(part))) return part;
  return nullptr;
}

}  // namespace

Catalogs read_catalogs() {
  Catalogs found;
  const char* version = pg::extension_version();
  found.extension = version != nullptr;
  if (!found.extension) return found;
  strlcpy(found.version, version, sizeof found.version);
  found.extension_oid = pg::extension_oid();
  found.is_too_old = pg::is_sql_too_old();
  if (found.is_too_old) return found;
  if ((found.missing = missing_part()) != nullptr) return found;
  found.paused = pg::has_row("_pause");
  found.verdict = identity::check(&found.generation, found.why, sizeof found.why);
  if (found.verdict == identity::Verdict::promoted) identity::store_promoted(found.generation);
  if (found.verdict == identity::Verdict::foreign) identity::store_copied();
  return found;
}

namespace {

std::string why_update(const Catalogs& found) {
  return std::string("version ") + found.version + " of the extension is installed, the library is version " +
         library_version + (found.is_too_old ? ", and nothing is published before" : ":") +
         " ALTER EXTENSION outbox UPDATE";
}

Situation judge(const Catalogs& found) {
  if (!found.extension) return {WorkerState::running, Code::none, "", true};
  if (found.is_too_old) return {WorkerState::incompatible, Code::update_needed, why_update(found)};
  if (found.missing)
    return {WorkerState::incompatible, Code::part_missing,
            std::string("outbox.") + found.missing +
                " is missing: restore it, or discard what is in the outbox with SET outbox.allow_data_loss = on; "
                "DROP EXTENSION outbox CASCADE; and create it again"};
  if (strcmp(found.version, sql_version) != 0 && !pg::is_released_version(found.version))
    return {WorkerState::incompatible, Code::unknown_version,
            std::string("the library is version ") + library_version + " and does not know version " + found.version +
                " of the extension, which this database has: install the matching library "
                "and restart the server"};
  if (found.verdict == identity::Verdict::foreign)
    return {WorkerState::awaiting_adoption, Code::copy,
            std::string(found.why) + ": to publish from here, SELECT outbox.adopt()"};
  if (found.has_other_server) return {WorkerState::backing_off, Code::other_server, other_server_reason};
  if (found.paused) return {WorkerState::paused, Code::paused, "outbox.pause() was called: SELECT outbox.resume()"};
  if (!settings::enabled)
    return {WorkerState::paused, Code::disabled,
            "outbox.enabled is off: set it on and reload the configuration to publish"};
  return {WorkerState::running, Code::none, ""};
}

}  // namespace

Situation situation_of(const Catalogs& found) {
  Situation situation = judge(found);
  if (found.missing || !pg::is_released_version(found.version)) return situation;
  situation.earlier_version = found.version;
  if (situation.state != WorkerState::running) return situation;
  situation.code = Code::update_needed;
  situation.reason = why_update(found);
  return situation;
}

}  // namespace outbox::log
