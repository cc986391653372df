#include "write/config/foreign_server.hpp"

#include <sys/stat.h>

#include <algorithm>
#include <array>
#include <vector>

#include "base/pg/error.hpp"
#include "base/pg/lookup.hpp"
#include "settings.hpp"
#include "write/config/options/secret_file.hpp"
#include "write/config/options/typed.hpp"
#include "write/config/server_options.hpp"

namespace outbox::config {

namespace {

using kafka::OptionOf;
using kafka::Verdict;

// Server code. Everything read_kafka_server() needs from the catalogs.
struct Found {
  const char* problem = nullptr;
  Code code = Code::no_server;
  bool names_database = true;
  bool superuser = false;
  List* options = NIL;  // DefElem
  List* mapping_options = NIL;
};

Found find_server(const char* name) {
  Found found;
  ForeignServer* server = GetForeignServerByName(name, true);
  if (!server) {
    found.problem = psprintf(
        "there is no foreign server \"%s\": CREATE SERVER %s FOREIGN DATA WRAPPER outbox_kafka OPTIONS "
        "(\"bootstrap.servers\" 'host:9092')",
        name, quote_identifier(name));
    return found;
  }
  if (!uses_wrapper(server, "outbox_kafka")) {
    found.problem = psprintf("foreign server \"%s\" does not use the foreign data wrapper outbox_kafka", name);
    return found;
  }
  found.superuser = superuser_arg(server->owner);
  if (!found.superuser && server->owner != pg::extension_owner()) {
    found.problem = psprintf(
        "foreign server \"%s\" belongs to \"%s\", who is neither the owner of the extension nor a "
        "superuser: ALTER SERVER %s OWNER TO ...",
        name, GetUserNameFromId(server->owner, false), quote_identifier(name));
    return found;
  }
  const char* database = pg::option_value(server->options, database_option);
  found.names_database = database != nullptr;
  if (database && strcmp(database, this_database()) != 0) {
    found.code = Code::copy;
    found.problem = psprintf(
        "foreign server \"%s\" comes from another database (a restored dump or a template): "
        "to publish from here, SELECT outbox.adopt()",
        name);
    return found;
  }
  found.options = server->options;
  found.mapping_options = mapping_of(server).options;
  return found;
}

// Another certificate under the same name is a new configuration. A file that is not there has a state as well.
std::string state_of_file(const std::string& path) {
  struct stat file {};
  if (::stat(path.c_str(), &file) != 0) return path + ": none\n";
  return path + ": " + std::to_string(file.st_ino) + ' ' + std::to_string(file.st_size) + ' ' +
         std::to_string(file.st_mtim.tv_sec) + '.' + std::to_string(file.st_mtim.tv_nsec) + '\n';
}

// The options are read again every 30 seconds, so the process remembers what it has said.
void warn_once_of(const char* server, const Verdict& verdict) {
  static std::array<std::size_t, 64> said{};
  static std::size_t count = 0;
  const Verdict named{verdict.kind, "foreign server \"" + std::string(server) + "\": " + verdict.message, verdict.hint};
  const std::size_t hash = std::hash<std::string>()(named.message);
  if (verdict.kind == Verdict::Kind::ok || std::ranges::find(said, hash) != said.end()) return;
  said[count++ % said.size()] = hash;
  report_verdict(WARNING, named);
}

// Returns why an option cannot be used, or an empty text. Of two spellings of a name the later one counts, as in librdkafka.
std::string add_options(const char* server, const Found& found, OptionOf place,
                        std::vector<kafka::Property>& properties) {
  for (const auto& [name, value] :
       typed_options(place == OptionOf::server ? found.options : found.mapping_options, place)) {
    const Understood option = understand_option(name, value, place, found.superuser);
    if (!option.usable) {
      const char* quoted = pg::call([server] { return quote_identifier(server); });
      return option.verdict.message + (option.verdict.hint.empty() ? "." : ": " + option.verdict.hint) +
             " To remove it: ALTER " + (place == OptionOf::server ? "SERVER " : "USER MAPPING FOR ... SERVER ") +
             quoted + " OPTIONS (DROP \"" + name + "\")";
    }
    warn_once_of(server, option.verdict);
    if (option.left_out) continue;
    std::erase_if(properties, [&](const kafka::Property& earlier) { return earlier.first == option.name; });
    properties.emplace_back(option.name, option.value);
  }
  return {};
}

std::string read_options(const char* server, const Found& found, std::vector<kafka::Property>& properties) {
  for (const OptionOf place : {OptionOf::server, OptionOf::user_mapping})
    if (std::string problem = add_options(server, found, place, properties); !problem.empty()) return problem;
  if (std::ranges::none_of(properties,
                           [](const kafka::Property& option) { return option.first == "bootstrap.servers"; }))
    return std::string("foreign server \"") + server +
           "\" has no option \"bootstrap.servers\": ALTER SERVER ... OPTIONS (ADD \"bootstrap.servers\" ...)";
  warn_once_of(server, check_addresses(properties));
  return read_secret_files(properties);
}

}  // namespace

const char* this_database() { return psprintf(UINT64_FORMAT "/%u", GetSystemIdentifier(), MyDatabaseId); }

KafkaServer read_kafka_server(const char* name) {
  KafkaServer result;
  const Found found = pg::call([name] { return find_server(name); });
  result.names_database = found.names_database;
  if (found.problem) {
    result.code = found.code;
    result.reason = found.problem;
    return result;
  }
  std::vector<kafka::Property> properties;
  result.reason = read_options(name, found, properties);
  if (!result.reason.empty()) return result;
  if (std::ranges::count(properties, "schema.registry.url", &kafka::Property::first) > 0) result.registry = properties;
  std::erase_if(properties, [](const kafka::Property& option) { return kafka::is_registry_option(option.first); });
  for (const auto& [option, value] : properties)
    if (kafka::names_file(option)) result.files += state_of_file(value);
  result.settings.emplace();
  result.settings->max_message_bytes = settings::max_message_bytes;
  result.settings->properties = std::move(properties);
  return result;
}

}  // namespace outbox::config
