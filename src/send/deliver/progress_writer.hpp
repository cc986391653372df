// Writes how far the lanes are, and what became of their messages, in short transactions. Owner: Worker. C++ code.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>

#include "base/process/job.hpp"
#include "send/deliver/lane_share.hpp"
#include "send/deliver/log_view.hpp"

namespace outbox::deliver {

class ProgressWriter {
 public:
  using Clock = std::chrono::steady_clock;
  // Rows are gathered for so long: a crash repeats at most the messages acknowledged in this time.
  static constexpr std::chrono::milliseconds interval{20};

  ProgressWriter(const process::Place& place, const LogView& log, LaneShare& lanes)
      : place_(place), log_(log), lanes_(lanes), noted_(wish()) {}

  // `all`: also what is not due yet. False: a lane was published by another process, and ours are to be claimed again.
  [[nodiscard]] bool write(bool all);
  [[nodiscard]] std::optional<Clock::time_point> next() const;

  // Nobody writes to a rolled segment any more, but the progress log may not say yet that the lanes are past that moment: then
  // maintenance wishes that they write it down, though nothing was published.
  [[nodiscard]] std::uint32_t wish() const { return pg_atomic_read_u32(&place_.database->progress_wanted); }
  [[nodiscard]] bool has_wish() const { return wish() != noted_; }
  // After a read that began after the wish was seen: the snapshot that is written down must be later than it.
  void fulfil(std::uint32_t wish);
  void tell_maintenance();

 private:
  bool write_lane(Lane& lane);

  process::Place place_;
  const LogView& log_;
  LaneShare& lanes_;
  std::uint32_t noted_;  // the newest wish that is being fulfilled
  bool told_ = true;     // maintenance knows of it
};

}  // namespace outbox::deliver
