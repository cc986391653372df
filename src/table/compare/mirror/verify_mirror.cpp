// outbox.verify_mirror(). Server code.
#include "table/capture/state.hpp"
#include "table/compare/mirror/comparison.hpp"
#include "table/compare/tally.hpp"
#include "table/compare/unasked.hpp"

namespace outbox::compare {

namespace {

struct Counts {
  int64 wrong = 0;
  int64 deleted = 0;
  int64 unknown = 0;
};

// C++ code.
std::int64_t count_differences(const CheckedMirror& mirror, Tally& tally, Counts& counts) {
  using Verdict = MirrorComparison::Verdict;
  using Kind = Difference::Kind;
  MirrorComparison comparison(mirror);
  const std::int64_t rows = comparison.run([&](Verdict verdict, const History& history) {
    if (verdict == Verdict::equal) return;
    const Kind kind = verdict == Verdict::missing ? Kind::missing
                      : verdict == Verdict::stale ? Kind::stale
                                                  : Kind::extra;
    (kind != Kind::extra ? counts.wrong : verdict == Verdict::deleted ? counts.deleted : counts.unknown)++;
    const MirrorState& with_key = history.row ? *history.row : history.records.back();
    const std::string key = tally.wants_key(kind) ? comparison.states().shown_key_of(with_key) : "";
    pg::call([&] { tally.add(kind, key); });
  });
  comparison.close();
  return rows;
}

Datum verify_mirror(PG_FUNCTION_ARGS) {
  const CheckedMirror mirror(PG_ARGISNULL(0) ? InvalidOid : PG_GETARG_OID(0), "outbox.verify_mirror()", false);
  Tally tally;
  int64 rows = 0;
  Counts counts;
  enter_as_owner([&] { rows = count_differences(mirror, tally, counts); });
  if (!tally.is_empty() && !XactReadOnly)
    capture::call_state("SELECT outbox._note_verification($1, $2, $3, $4)", pg::oid_value(PG_GETARG_OID(0)),
                        counts.wrong, counts.deleted, counts.unknown);
  return tally.result(fcinfo, rows);
}

}  // namespace

void verify_mirror_unasked(Oid table) {
  using Verdict = MirrorComparison::Verdict;
  const CheckedMirror mirror(table, "outbox.verify_mirror()", false);
  int64 wrong = 0;
  int64 extra = 0;
  ExtraKeys extra_keys;
  enter_as_owner([&] {
    MirrorComparison comparison(mirror);
    comparison.run([&](Verdict verdict, const History& history) {
      if (verdict == Verdict::deleted || verdict == Verdict::unknown) extra_keys.add(*history.row);
      if (verdict != Verdict::equal) (verdict == Verdict::missing || verdict == Verdict::stale ? wrong : extra)++;
    });
    comparison.close();
  });
  extra_keys.store(table);
  capture::call_state("SELECT outbox._judge_copy($1, $2, $3)", pg::oid_value(table), wrong, extra);
}

}  // namespace outbox::compare

OUTBOX_SERVER_FUNCTION(outbox_verify_mirror, outbox::compare::verify_mirror);
