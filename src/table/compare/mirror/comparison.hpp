// Compares the table of a mirror with its topic. C++ code, as the extension's owner.
//
// It is exact while the mirror runs. A batch commits its rows together with its positions, so a later snapshot of the table has all records
// below those positions. It may have further ones, and compaction may have removed a record in favour of a later one. So the rest of the
// topic is read last, and keys that have a record there are left out: the mirror has just written them, or is about to.
#pragma once

#include "operate/readback/notices.hpp"
#include "operate/readback/reader.hpp"
#include "receive/fetch/schemas.hpp"
#include "table/capture/state.hpp"
#include "table/compare/differences.hpp"
#include "table/compare/mirror/states.hpp"

namespace outbox::compare {

// A mirror whose caller may compare it. The values belong to the memory context in which it is made. Server code.
struct CheckedMirror {
  // `function` is the public one. `for_writing` locks the mirror's subscription.
  CheckedMirror(Oid table, const char* function, bool for_writing);

  const char* subscription;
  const char* topic;
  const char* version;
  Datum handler;
};

// Server code. Runs C++ code as the extension's owner. It is no restricted operation, in which no deferred trigger of the table could fire.
template <class F>
void enter_as_owner(F body) {
  pg::as_role(pg::extension_owner(), pg::Restricted::no, [&body] { pg::enter(body); });
}

// A digest of the keys of the rows that a table has beside its topic, in any order.
class ExtraKeys {
 public:
  void add(const MirrorState& row) {
    for (const auto part : row.key) digest_ += part;
  }
  // Server code. Comes before the number of those rows is judged.
  void store(Oid table) const {
    capture::call_state("SELECT outbox._note_extra_keys($1, $2)", pg::oid_value(table), static_cast<int64>(digest_));
  }

 private:
  std::uint64_t digest_ = 0;
};

class MirrorComparison {
 public:
  enum class Verdict : std::uint8_t {
    equal,
    missing,
    stale,
    deleted,  // the newest record of the row is a delete
    unknown,  // the topic has no record of the row
  };
  using Judge = std::function<void(Verdict, const History&)>;

  explicit MirrorComparison(const CheckedMirror& mirror);
  // Returns the number of rows. `judge` does not get the keys that are left out or tied.
  std::int64_t run(const Judge& judge);
  void close();
  // Also fetches the schemas of the records that the mirror has not consumed. The mirror may have to wait for them.
  void fetch_ahead() { fetches_ahead_ = true; }

  [[nodiscard]] const MirrorStates& states() const { return states_; }
  readback::Reader& reader() { return reader_; }
  // As Kafka has told them before the topic was read.
  [[nodiscard]] const std::vector<kafka::PartitionOffsets>& offsets() const { return offsets_; }
  // These two are for after run().
  [[nodiscard]] bool has_tied_keys() const { return tied_keys_ > 0; }
  // Whether a record that the mirror has yet to consume may be for any row, since its key cannot be read so far.
  [[nodiscard]] bool has_unread_keys() const { return has_unread_keys_; }

 private:
  struct Position {
    std::int64_t next = 0;
    std::int64_t last_offset = -1;
    std::int64_t last_fingerprint = 0;
  };

  void read_positions();
  void read_consumed();
  std::int64_t read_rows();
  void read_the_rest();
  void read_ranges(const std::vector<kafka::Range>& ranges, bool is_ahead);
  void look_at(const kafka::Record& record, bool is_ahead);
  Verdict verdict_on(const History& history);
  void tell_of_the_rest() const;
  void refuse_other_log() const;

  CheckedMirror mirror_;
  consume::Handler handler_;
  MirrorStates states_;
  config::KafkaServer server_;
  readback::Reader reader_;
  consume::SchemaFetcher schemas_;
  std::vector<kafka::PartitionOffsets> offsets_;
  std::map<std::int32_t, Position> positions_;
  readback::Sorter<MirrorState> sorter_;
  readback::Notices notices_;
  std::int64_t records_ = 0;
  long long left_out_keys_ = 0;
  long long tied_keys_ = 0;
  std::string first_tied_key_;
  bool fetches_ahead_ = false;
  bool has_unread_keys_ = false;
};

}  // namespace outbox::compare
