// The columns of outbox._segment and outbox._segment_event, for the two files that read these tables without SQL.
#pragma once

#include <cstdint>

namespace outbox::log {

enum SegmentColumn : int { segment_column = 1, generation_column, layout_column, opened_at_column };
enum EventColumn : int { of_column = 1, event_column, at_column, moment_column, note_column };

// While the events are read, this generation marks a segment that is dropped or detached.
inline constexpr std::int32_t gone = -1;

}  // namespace outbox::log
