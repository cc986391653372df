// The lanes that this worker has claimed. The workers of a database share them out without talking to each other: each computes its
// own part from who is there, takes what is free, and gives up what is too much as soon as nothing of it is on its way to Kafka.
// Owner: Worker. C++ code.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/process/job.hpp"
#include "send/deliver/lane.hpp"
#include "send/deliver/log_view.hpp"
#include "send/message/state.hpp"

namespace outbox::deliver {

class LaneShare {
 public:
  using Lanes = std::vector<std::unique_ptr<Lane>>;
  // `dead`: keys that wait for an operator.
  LaneShare(const process::Place& place, DeadKeys* dead) : place_(place), dead_(dead) {}

  // In a transaction with SQL, after the log was looked at.
  void share_out(const LogView& log);
  // A worker came or left, or gave a lane up, since they were shared out.
  [[nodiscard]] bool is_outdated() const;
  // Less than our part, though some lane is free: it could not be claimed at once.
  [[nodiscard]] bool is_incomplete() const;
  void give_up_left();
  // All of them. Needs no transaction: the extension may be gone.
  void let_go();
  // A claim outlives the transaction that failed before its lane was made.
  [[nodiscard]] bool has_half_a_claim() const { return claiming_; }

  // A lane of an earlier layout, until give_back_borrowed(), to take over what is parked in it. False: another worker has it.
  bool borrow(std::int32_t lane);
  void give_back_borrowed();

  [[nodiscard]] Lane* find(std::int32_t number) const;
  [[nodiscard]] Lanes::const_iterator begin() const { return lanes_.begin(); }
  [[nodiscard]] Lanes::const_iterator end() const { return lanes_.end(); }
  [[nodiscard]] std::size_t size() const { return lanes_.size(); }
  [[nodiscard]] bool empty() const { return lanes_.empty(); }
  // Whether the layout that is being published has it; others wait for theirs.
  [[nodiscard]] bool is_of_layout(const Lane& lane) const;
  // Message for operators when a lane number is beyond outbox.max_lanes; else empty.
  [[nodiscard]] const std::string& out_of_reach() const { return out_of_reach_; }

 private:
  [[nodiscard]] std::size_t fair_share() const;
  void leave_out_of_reach();
  void claim(std::size_t most, const LogView& log);

  process::Place place_;
  DeadKeys* dead_;
  Lanes lanes_;
  std::vector<message::ServerLane> in_use_;  // by any layout that is not drained, ascending
  std::vector<std::int32_t> wanted_;         // of these, what some worker can publish
  std::vector<std::int32_t> of_layout_;
  std::size_t share_ = 0;
  std::string out_of_reach_;
  std::uint32_t workers_seen_ = 0;
  bool claiming_ = false;
  std::vector<std::int32_t> borrowed_;
};

}  // namespace outbox::deliver
