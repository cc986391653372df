#include "managed/relay/options.hpp"

#include "base/pg/error.hpp"
#include "write/config/server_options.hpp"

namespace outbox::relay {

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
  return options;
}

}  // namespace outbox::relay
