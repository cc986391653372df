#include "write/config/options/prefixes.hpp"

#include <cstdint>
#include <map>

#include "base/kafka/options.hpp"
#include "base/kafka/words.hpp"
#include "write/config/options/java_names.hpp"
#include "write/config/options/typed.hpp"

namespace outbox::config {

namespace {

namespace words = kafka::words;

enum class MeantFor : std::uint8_t { other_client, all, producer };

struct Unprefixed {
  std::string name;
  MeantFor meant_for = MeantFor::all;
};

// As in "spring.kafka.producer.properties.acks" and "%prod.mp.messaging.outgoing.CHANNEL.acks".
Unprefixed without_prefix(std::string_view typed) {
  MeantFor meant_for = MeantFor::all;
  std::string_view before;
  for (std::string_view rest = typed;;) {
    std::string name = canonical_name(rest);
    if (kafka::knows_option(name) || find_java_name(name)) return {std::move(name), meant_for};
    std::string_view word = rest.substr(0, rest.find('.'));
    if (word == rest) break;
    if (words::is_one_of(word, {"consumer", "admin", "streams", "incoming"})) {
      meant_for = MeantFor::other_client;
    } else if (words::is_one_of(word, {"producer", "outgoing", "%prod"})) {
      if (meant_for == MeantFor::all) meant_for = MeantFor::producer;
    } else if (!words::is_one_of(before, {"outgoing", "incoming"}) &&
               !words::is_one_of(word, {"kafka", "spring", "properties", "override", "mp", "messaging", "connector",
                                        "smallrye-kafka", "value", "converter"})) {
      // Behind an unknown word only "kafka" tells that "client.id" or "debug" is Kafka's, and it may be another cluster's.
      if (!words::has(rest, ".kafka.")) break;
      word = rest.substr(0, rest.find(".kafka."));
      meant_for = MeantFor::other_client;
    }
    before = word;
    rest.remove_prefix(word.size() + 1);
  }
  return {canonical_name(typed)};
}

}  // namespace

bool remove_prefixes(std::vector<PropertyLine>& file) {
  std::vector<Unprefixed> all;
  std::map<std::string, MeantFor> best;
  for (const PropertyLine& line : file) {
    const Unprefixed& one = all.emplace_back(without_prefix(line.name));
    best[one.name] = std::max(best[one.name], one.meant_for);
  }
  // The lines for other clients count where no other one names the brokers, as in the file of an application that only consumes.
  const bool has_only_others =
      best.contains("bootstrap.servers") && best["bootstrap.servers"] == MeantFor::other_client;
  bool any = false;
  for (std::size_t i = 0; i < file.size(); i++) {
    file[i].counts =
        all[i].meant_for == best[all[i].name] && (has_only_others || all[i].meant_for != MeantFor::other_client);
    any = any || all[i].name != canonical_name(file[i].name);
    file[i].name = all[i].name;
  }
  return any;
}

}  // namespace outbox::config
