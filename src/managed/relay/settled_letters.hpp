// Dead letters that were resent or discarded stay until an operator deletes them, and would fill a small disk. So with
// outbox.source_parked_limit those of a source end with outbox.retention. Owner: a session of Source. C++ code.
#pragma once

#include "base/pg/sql.hpp"
#include "base/process/transaction.hpp"
#include "managed/relay/outstanding.hpp"

namespace outbox::relay {

class SettledLetters {
 public:
  // Outside of a transaction. A batch is deleted only when the source has noted all that was settled before `horizon_`.
  void forget_if_due(const std::string& source, Outstanding& outstanding) {
    if (Clock::now() < due_at_ || (horizon_ != 0 && outstanding.noted_until() < horizon_at_)) return;
    const process::Transaction transaction(true);
    const pg::Row done = pg::call([&] {
      return pg::sql("SELECT more, next_horizon FROM outbox._forget_settled_letters($1, $2, $3)", source.c_str(),
                     pg::Value(XID8OID, UInt64GetDatum(horizon_), horizon_ == 0), !outstanding.awaits_resent())[0];
    });
    const bool more = done.boolean(1);
    if (!more) horizon_ = done.xid8(2);
    transaction.commit();
    if (more) return;
    horizon_at_ = Clock::now();
    due_at_ = horizon_at_ + std::chrono::seconds(5);
    if (horizon_ != 0) outstanding.look_soon();
  }

 private:
  uint64 horizon_ = 0;  // all transactions below it had ended at horizon_at_; 0: no letter has expired
  Clock::time_point horizon_at_{};
  Clock::time_point due_at_{};
};

}  // namespace outbox::relay
