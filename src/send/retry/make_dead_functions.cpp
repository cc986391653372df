#include "send/retry/make_dead_functions.hpp"

#include "base/pg/feature.hpp"
#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"

// C++20 has no #embed, so the assembler reads the file and ends it with a zero byte.
asm(".pushsection .rodata\nmake_dead_sql: .incbin \"src/send/retry/make_dead.sql\"\n.byte 0\n.popsection");
extern "C" __attribute__((visibility("hidden"))) const char make_dead_sql[];

namespace outbox::retry {

namespace {

// The worker's own superuser creates the functions: the extension's owner may lack the right to temporary objects, and
// could not be dropped while it owns some. They still run with the rights of their caller. SECURITY_RESTRICTED_OPERATION
// stays on, as it forbids temporary tables but not functions. After an error the abort puts the caller's role back.
void create_temporary_functions() {
  // A private name before a parenthesis is a function of the file. Tables keep their schema.
  const char* script =
      pg::sql("SELECT pg_catalog.regexp_replace($1, 'outbox[.](?=_[a-z_]+[(])', 'pg_temp.', 'g')", make_dead_sql)[0]
          .text(1);
  pg::as_role(GetSessionUserId(), pg::Restricted::no, [script] {
    pg::sql(script);
    // Default privileges may have left the caller without this right. Other sessions have no right to use the schema.
    pg::sql("GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA pg_temp TO PUBLIC");
  });
}

}  // namespace

// The catalogs are asked each time, because an abort takes the temporary functions away and an update brings the real ones.
const char* select_from_make_dead(const char* call) {
  static pg::Statement has_temporary{"SELECT pg_catalog.to_regproc('pg_temp._dead_letter_insert') IS NOT NULL"};
  const bool installed = pg::has(Feature::dead_letter_functions);
  if (!installed && !has_temporary()[0].boolean(1)) create_temporary_functions();
  return psprintf("SELECT * FROM %s.%s", installed ? "outbox" : "pg_temp", call);
}

}  // namespace outbox::retry
