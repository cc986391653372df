#include "send/message/state.hpp"

#include <algorithm>

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/owned.hpp"
#include "send/claim/server_snapshot.hpp"

namespace outbox::message {

std::vector<ServerLane> read_server_lanes(std::int32_t layout, Snapshot snapshot) {
  const log::Servers found = pg::call([=] { return log::read_servers(layout, snapshot); });
  std::vector<ServerLane> lanes;
  for (int i = 0; i < found.count; i++) {
    const log::ServerLanes& of_server = found.servers[i];
    for (int j = 0; j < of_server.lanes.count; j++) {
      const std::int32_t lane = of_server.lanes.lanes[j];
      const bool is_own = j >= of_server.lanes.count - of_server.own_count;
      lanes.push_back({{of_server.server, is_own ? lane : -1}, lane});
    }
  }
  return lanes;
}

std::vector<std::int32_t> read_lanes(std::int32_t layout, Snapshot snapshot) {
  std::vector<std::int32_t> lanes;
  for (const ServerLane& one : read_server_lanes(layout, snapshot)) lanes.push_back(one.lane);
  return lanes;
}

namespace {

std::vector<log::Segment> read_segments(Snapshot snapshot) {
  const log::Segments rows = pg::call([snapshot] { return log::read_all(snapshot); });
  return {rows.rows, rows.rows + rows.count};
}

}  // namespace

std::vector<ServerLane> read_lanes_in_use(Snapshot snapshot) {
  std::vector<ServerLane> lanes;
  std::int32_t previous = -1;
  for (const log::Segment& row : read_segments(snapshot)) {
    if (row.state == log::State::drained || row.layout == previous) continue;
    previous = row.layout;
    const std::vector<ServerLane> more = read_server_lanes(row.layout, snapshot);
    lanes.insert(lanes.end(), more.begin(), more.end());
  }
  std::ranges::sort(lanes, {}, &ServerLane::lane);
  const auto same_lane = [](const ServerLane& a, const ServerLane& b) { return a.lane == b.lane; };
  lanes.erase(std::unique(lanes.begin(), lanes.end(), same_lane), lanes.end());
  return lanes;
}

Progress::Progress(Snapshot snapshot) : segments_(read_segments(snapshot)) {
  if (segments_.empty()) return;
  newest_generation_ = segments_.back().generation;
  const log::Segments rows{segments_.data(), static_cast<int>(segments_.size())};
  std::optional<log::Group> previous;
  for (const log::Segment& row : segments_) {
    if (row.group() == previous) continue;
    previous = row.group();
    for (std::int32_t lane : read_lanes(row.layout, snapshot)) {
      Cursor cursor = read_cursor(rows, row.group(), lane, snapshot);
      if (cursor.seq > 0) cursors_.push_back({row.group(), lane, std::move(cursor)});
    }
  }
}

log::Group Progress::group_of(std::int32_t segment) const {
  const auto found = std::ranges::lower_bound(segments_, segment, {}, &log::Segment::segment);
  if (found != segments_.end() && found->segment == segment) return found->group();
  return {newest_generation_, -1};  // the log does not know it, so nothing of it was published
}

const Cursor* Progress::cursor(std::int32_t segment, std::int32_t lane) const {
  const log::Group group = group_of(segment);
  for (const LaneCursor& candidate : cursors_)
    if (candidate.group == group && candidate.lane == lane) return &candidate.cursor;
  return nullptr;
}

Progress::State Progress::state(std::int32_t segment, std::int32_t lane, std::uint64_t xid, std::int64_t id) const {
  const Cursor* of_lane = lane >= 0 ? cursor(segment, lane) : nullptr;
  if (of_lane && of_lane->covers(xid, id)) return State::published;
  return group_of(segment).generation == newest_generation_ ? State::pending : State::copied;
}

std::vector<std::int32_t> Progress::progress_segments(std::int32_t segment) const {
  const log::Group group = group_of(segment);
  std::vector<std::int32_t> result;
  for (const log::Segment& row : segments_)
    if (row.segment >= segment && row.group() == group) result.push_back(row.segment);
  return result;
}

std::vector<std::int32_t> Progress::later_segments(std::int32_t segment) const {
  std::vector<std::int32_t> result;
  for (const log::Segment& row : segments_)
    if (row.segment >= segment) result.push_back(row.segment);
  return result;
}

namespace {

// What one call site of a query keeps from row to row.
const Progress& progress_of(FunctionCallInfo fcinfo) {
  if (!fcinfo->flinfo->fn_extra)
    fcinfo->flinfo->fn_extra = pg::owned_by(fcinfo->flinfo->fn_mcxt, std::make_unique<Progress>(GetActiveSnapshot()));
  return *static_cast<Progress*>(fcinfo->flinfo->fn_extra);
}

// It is allocated once, since a count may ask for the state of millions of messages.
Datum lasting_text(const char* name) {
  return pg::call([name] {
    MemoryContext before = MemoryContextSwitchTo(TopMemoryContext);
    const Datum value = CStringGetTextDatum(name);
    MemoryContextSwitchTo(before);
    return value;
  });
}

Datum message_state(PG_FUNCTION_ARGS) {
  static const Datum pending = lasting_text("pending");
  static const Datum published = lasting_text("published");
  switch (progress_of(fcinfo).state(PG_GETARG_INT32(0), PG_GETARG_INT32(1), DatumGetUInt64(PG_GETARG_DATUM(2)),
                                    PG_GETARG_INT64(3))) {
    case Progress::State::pending:
      return pending;
    case Progress::State::published:
      return published;
    case Progress::State::copied:
      break;
  }
  PG_RETURN_NULL();
}

Datum cursors(PG_FUNCTION_ARGS) {
  pg::call([fcinfo] { pg::begin_result_set(fcinfo); });
  auto* result = reinterpret_cast<ReturnSetInfo*>(fcinfo->resultinfo);
  const Progress progress(GetActiveSnapshot());
  for (const Progress::LaneCursor& entry : progress.cursors()) {
    const bool in_window = entry.cursor.window_end.has_value();
    Datum values[] = {Int32GetDatum(entry.group.generation),
                      Int32GetDatum(entry.group.layout),
                      Int32GetDatum(entry.lane),
                      Int64GetDatum(entry.cursor.seq),
                      claim::to_datum(entry.cursor.completed),
                      in_window ? claim::to_datum(*entry.cursor.window_end) : 0,
                      Int64GetDatum(entry.cursor.sent_id)};
    bool nulls[] = {false, false, false, false, false, !in_window, !in_window};
    pg::call([&] { tuplestore_putvalues(result->setResult, result->setDesc, values, nulls); });
  }
  PG_RETURN_NULL();
}

}  // namespace
}  // namespace outbox::message

OUTBOX_FUNCTION(outbox_message_state, outbox::message::message_state);
OUTBOX_FUNCTION(outbox_cursors, outbox::message::cursors);
