// A short transaction of a worker. C++ code.
#pragma once

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/role.hpp"

namespace outbox::process {

// Of the extension. Forgotten with every look at the catalogs, when a role changes, and when our tables do: REASSIGN OWNED
// changes those as well.
inline Oid known_owner = InvalidOid;

// Begins at construction; commit() ends it. Left without commit(), by an exception, it does nothing: the loop's
// recovery aborts the transaction.
class Transaction {
 public:
  // `sql`: with an active snapshot, and as the extension's owner under the restrictions of index functions: whatever
  // somebody may have hung onto our tables gets no more rights than their owner has.
  explicit Transaction(bool sql) : sql_(sql) {
    pg::call([this] {
      SetCurrentStatementStartTimestamp();  // else xact_start and now() are the start of the process
      StartTransactionCommand();
      if (!sql_) return;
      PushActiveSnapshot(GetTransactionSnapshot());
      if (!OidIsValid(known_owner)) known_owner = pg::extension_owner();
      before_ = pg::become(OidIsValid(known_owner) ? known_owner : GetUserId(), pg::Restricted::yes);
    });
  }
  Transaction(const Transaction&) = delete;
  Transaction& operator=(const Transaction&) = delete;

  void commit() const {
    pg::call([this] {
      if (sql_) {
        pg::go_back(before_);
        PopActiveSnapshot();
      }
      CommitTransactionCommand();
    });
  }

  // Nothing of it has happened.
  static void abort() {
    pg::call([] { AbortOutOfAnyTransaction(); });
  }

 private:
  bool sql_;
  pg::CurrentRole before_;
};

}  // namespace outbox::process
