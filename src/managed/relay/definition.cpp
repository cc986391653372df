#include "managed/relay/definition.hpp"

#include <unistd.h>

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "base/pg/sql.hpp"
#include "settings.hpp"
#include "write/config/server_options.hpp"
#include "write/log/identity.hpp"

namespace outbox::relay {

namespace {

// Server code. A promoted standby has another place than its primary, and so takes over like any other relay.
char* name_of_relay(const char* source) {
  char host[256] = "";
  (void)gethostname(host, sizeof host - 1);
  const identity::Identity ours = identity::current();
  const uint32 place =
      hash_bytes(reinterpret_cast<const unsigned char*>(ours.place), static_cast<int>(strlen(ours.place)));
  return psprintf("%s:%s/%s as %s (%llx-%x-%x)", host, GetConfigOption("port", false, false),
                  get_database_name(MyDatabaseId), source, static_cast<unsigned long long>(ours.system_identifier),
                  place, ours.extension);
}

// Server code.
const char* identity_of(const char* source) {
  const ForeignServer* server = GetForeignServerByName(source, true);
  const char* identity = server ? pg::option_value(server->options, identity_option) : nullptr;
  return identity ? identity : "";
}

}  // namespace

// The poolers of Supabase and Neon have one address for many projects, and tell them apart by the user or by an option.
std::string Definition::address() const {
  Options all = options.value_or(Options{});
  const std::string& port = all.try_emplace("port", "5432").first->second;
  const std::string server =
      identity.empty() ? all["user"] + "@" + all["host"] + all["hostaddr"] + ":" + port : identity;
  return printable(server + "/" + all["dbname"] + " " + all["options"]);
}

std::vector<Definition> read_definitions(std::int32_t generation) {
  std::vector<Definition> all;
  constexpr const char* select =
      "SELECT s.name, s.xmin::text FROM outbox._source s WHERE s.generation = $1 ORDER BY s.name";
  for (const pg::Row& row : pg::call([generation] { return pg::sql(select, generation); })) {
    const char* name = pg::call([&row] { return row.text(1); });
    all.push_back({name, printable(pg::call([name] { return name_of_relay(name); })), read_options(name),
                   settings::source_timeout, pg::call([&row] { return row.text(2); }),
                   pg::call([name] { return identity_of(name); })});
  }
  return all;
}

std::optional<Options> read_options(const char* name) {
  const ForeignServer* server = pg::call([name] {
    const ForeignServer* found = GetForeignServerByName(name, true);
    return found && config::uses_wrapper(found, "outbox_source") ? found : nullptr;
  });
  if (!server) return std::nullopt;
  Options options;
  for (List* list : {server->options, pg::call([server] { return config::mapping_of(server).options; })})
    for (int i = 0; i < list_length(list); i++) {
      auto* option = static_cast<DefElem*>(list_nth(list, i));
      options[option->defname] = pg::call([option] {
        const char* value = defGetString(option);
        return pg_server_to_any(value, static_cast<int>(strlen(value)), PG_UTF8);
      });
    }
  options.erase(identity_option);
  return options;
}

}  // namespace outbox::relay
