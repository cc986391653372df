// outbox.verify_mirror(). Server code.
#include "compare/mirror/comparison.hpp"
#include "compare/tally.hpp"

namespace outbox::compare {

namespace {

// C++ code.
std::int64_t count_differences(const CheckedMirror& mirror, Tally& tally) {
  using Verdict = MirrorComparison::Verdict;
  using Kind = Difference::Kind;
  MirrorComparison comparison(mirror);
  const std::int64_t rows = comparison.run([&](Verdict verdict, const History& history) {
    if (verdict == Verdict::equal) return;
    const Kind kind = verdict == Verdict::missing ? Kind::missing
                      : verdict == Verdict::stale ? Kind::stale
                                                  : Kind::extra;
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
  enter_as_owner([&] { rows = count_differences(mirror, tally); });
  return tally.result(fcinfo, rows);
}

}  // namespace
}  // namespace outbox::compare

OUTBOX_SERVER_FUNCTION(outbox_verify_mirror, outbox::compare::verify_mirror);
