// The handler of a mirror: gets the records of a batch, and writes them to the table or makes dead records of them. C++ code, as the
// extension's owner, in the transaction that moves the positions.
//
// All records are tried at once, in a subtransaction. If that fails, half of them are, until one record is to blame. It would fail in the
// same way again, so it is dead at once, and its partition goes on.
//
// A unique index beside the key is the exception. The rows that pass a value between them may be in different partitions, so the row that
// holds the value may be behind the record that wants it, or ahead of it. Waiting would not help in the second case. So the record is dead
// too, and is tried again whenever the mirror has caught up, until it is written or a later record of its key replaces it. All other
// dead records are tried once more after the table was altered.
//
// In a following copy, a record that does not fit may just have come before its description. The batch then ends before
// that record (table/follow/copy/early.sql).
#pragma once

#include "receive/call/table_writer.hpp"
#include "table/mirror/attempts.hpp"
#include "table/mirror/dead.hpp"
#include "table/mirror/write.hpp"

namespace outbox::mirror {

// Lifetime: one transaction, which holds the lock of the subscription. What is wrong for all records is thrown as a server error.
class Mirror final : public consume::TableWriter {
 public:
  enum class For : std::uint8_t { batch, resend, repair };
  Mirror(const char* subscription, const consume::Handler& handler, Limits limits, For purpose);

  Applied apply(std::span<const kafka::Record* const> records) override;
  std::size_t retry_dead() override;
  // Tries some of the dead deletes that have failed after this time. Returns the time to go on from, or nothing at the end.
  std::optional<TimestampTz> retry_deletes(TimestampTz failed_after);
  // The caller gets the error of a record that still fails.
  void resend(const pg::Value& record_id);
  // `keys`: see key_text.hpp. The caller gets the error if a row cannot be deleted.
  void remove_rows(std::span<const std::string_view> keys);

 private:
  // A transaction is to stay below 64 subtransactions, beyond which all snapshots overflow. This many are for the records, and as many
  // for the conflicts.
  static constexpr int most_subtransactions = 24;

  struct Failure {
    ErrorData* error;
    enum class Cause : std::uint8_t { record, key_mismatch, no_registry, early } cause;
  };

  std::optional<Failure> try_to_write(std::span<const Input> inputs, Method method);
  void write(std::span<const Input> inputs, Method method, bool& is_reading);
  bool write_conflicts(std::span<const Input> dead, Method method);
  std::size_t write_free(std::span<const Input> dead);
  void retry_due();
  void retry_conflicts();
  void write_swapped(std::vector<Input> dead);
  bool would_fit(std::span<Input> dead, std::size_t count);
  [[nodiscard]] bool may_retry() const;
  [[nodiscard]] std::vector<Input> inputs_of(std::span<const kafka::Record* const> records) const;
  bool awaits_description(std::span<Input> rest, const ErrorData& misfit) const;
  void leave_out_written(std::vector<Change>& changes);
  void overtake_dead(std::span<const Written> written);
  void make_dead(const kafka::Record& record, const Input& input, const ErrorData& error);
  void stop(const Input& input) const;

  Limits limits_;
  For purpose_;
  bool is_repair_;  // also while its errors are treated as those of a resend
  Target target_;
  ChangeReader reader_;
  Attempts attempts_;
  bool is_watched_ = false;  // by a repair, see receive/call/hold.hpp
  int subtransactions_ = 0;  // that have committed
  // Of retry_dead().
  std::size_t retried_ = 0;  // records that were written
  int failed_retries_ = 0;
  std::chrono::steady_clock::time_point retry_until_{};
};

// Lets the consumer process write the batches of mirrors.
void define_table_writer();

}  // namespace outbox::mirror
