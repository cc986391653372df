// Lets a background process do the work of a long call, such as a repair. Server code.
//
// A session that compares a table stays in one transaction, with its snapshot and its lock, and whoever has called can cancel it. Nobody
// watches a background process. So the same code runs there as an *errand*: it leaves its transaction for each wait, and it fails as soon as
// somebody waits for its table or has altered it. Its memory, its temporary files and its helper process outlast its transactions.
//
// The functions below the class are for code that serves both. Without an errand they do what a session needs.
#pragma once

#include "base/pg/role.hpp"

namespace outbox::process {

// Owner: the follower, which has one at a time.
class Errand {
 public:
  static inline Errand* current = nullptr;

  // Begins the first transaction, as `role`. `table` is locked as for a SELECT in each transaction, and may be InvalidOid. The query
  // `check` is run in each of them, and raises an error if the errand is to end.
  void start(Oid role, Oid table, const char* check);
  // Commits the last transaction.
  void finish() { commit(); }
  // After the last transaction has committed or was aborted. It raises no error, but may end the process.
  void release();

  // Commits, and frees what the last step has allocated. While others work, it rests for as long as that step has taken.
  void next_step();
  // For work in another server, whose sessions cannot be seen from here.
  void always_rest() { always_rests_ = true; }
  // Whether it has rested before the present step.
  [[nodiscard]] bool holds_back() const { return holds_back_; }
  template <class F>
  void outside(F wait) {
    commit();
    wait();
    begin();
  }
  void give_way();
  // From now on it also gives way while one of these bits is set, for work that is more urgent.
  void give_way_to(pg_atomic_uint32* told, uint32 bits) {
    told_ = told;
    urgent_bits_ = bits;
  }
  // Raises an error once steps have got no lock for some time, so that other tables get their turn.
  void note_lock_wait(bool was_in_vain);

  BufFile* create_file();
  void forget_file(BufFile* file) { files_ = list_delete_ptr(files_, file); }
  // nullptr: the segment is detached.
  void keep_segment(dsm_segment* segment);

 private:
  void begin();
  void commit();
  void lock_table();
  void give_way_if_told() const;

  Oid role_ = InvalidOid;
  Oid table_ = InvalidOid;
  const char* check_ = nullptr;
  const char* table_version_ = nullptr;
  MemoryContext memory_ = nullptr;
  MemoryContext of_step_ = nullptr;
  List* files_ = NIL;
  dsm_segment* segment_ = nullptr;
  pg_atomic_uint32* told_ = nullptr;
  uint32 urgent_bits_ = 0;
  bool always_rests_ = false;
  bool holds_back_ = true;
  TimestampTz blocked_since_ = 0;
  TimestampTz asked_for_waiters_at_ = 0;
  // These belong to the present transaction.
  List* locked_ = NIL;
  pg::CurrentRole outer_role_;
  int guc_level_ = 0;
};

// The caller is in no subtransaction, and has no relation open and no snapshot registered.
template <class F>
void wait_outside_transaction(F wait) {
  Errand::current ? Errand::current->outside(wait) : wait();
}

inline BufFile* create_temporary_file() {
  return Errand::current ? Errand::current->create_file() : BufFileCreateTemp(false);
}

inline void close_temporary_file(BufFile* file) {
  if (Errand::current) Errand::current->forget_file(file);
  BufFileClose(file);
}

}  // namespace outbox::process
