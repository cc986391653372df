// Gets an option as somebody typed it, hands on the property that was meant, or an objection.
//
// Version 0.2 took much of what is objected to here. Such an option is refused when it is typed, but it keeps no dump from being
// restored, and a server that published with it goes on.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/kafka/client.hpp"
#include "base/kafka/options.hpp"

namespace outbox::config {

struct Understood {
  std::string name;  // with `value`: what librdkafka or our login gets
  std::string value;
  kafka::Verdict verdict;
  bool restorable = true;  // an objection is only a warning while a dump is restored
  bool usable = true;      // the worker can go on in spite of an objection
  bool left_out = false;   // nobody gets it
  std::string remark;      // for who typed it: how it was understood, or why it is left out
  bool warns = false;      // the remark is a warning, not a notice
};

Understood understand_option(std::string_view name, std::string_view value, kafka::OptionOf place, bool superuser);

// "BOOTSTRAP.SERVERS", "bootstrap_servers" and "metadata.broker.list" are all "bootstrap.servers".
std::string canonical_name(std::string_view typed);

// What is wrong with "bootstrap.servers" among these understood properties. Other addresses of the list may still work.
kafka::Verdict check_addresses(const std::vector<kafka::Property>& properties);

}  // namespace outbox::config
