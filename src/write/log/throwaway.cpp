#include "write/log/throwaway.hpp"

#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"
#include "settings.hpp"

namespace outbox::log {

void refuse_if_throwaway(const char* action) {
  if (!settings::throwaway) return;
  constexpr const char* list_sources =
      "SELECT pg_catalog.string_agg(pg_catalog.concat('\"', COALESCE(dbname, name), '\"', "
      "' on ' OPERATOR(pg_catalog.||) host), ' or ') FROM (SELECT * FROM outbox.sources ORDER BY name LIMIT 3) AS "
      "first";
  const pg::Row sources = pg::as_owner([] { return pg::sql(list_sources); })[0];
  ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                  errmsg("cannot %s in the database of outbox-relay", action),
                  errdetail("This database is thrown away with the relay."),
                  errhint("Do it in your own database%s%s.", sources.is_null(1) ? "" : ", such as ",
                          sources.is_null(1) ? "" : sources.text(1))));
}

}  // namespace outbox::log
