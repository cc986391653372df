// Kafka Connect, Spring, Quarkus and their like keep the properties of Kafka's clients behind prefixes, among lines of their own.
#pragma once

#include <vector>

#include "write/config/options/properties_file.hpp"

namespace outbox::config {

// Gives each line its canonical name, without the prefix. A line that is for another client, or that one for the producer overrides,
// no longer counts. Returns whether any line had a prefix.
bool remove_prefixes(std::vector<PropertyLine>& file);

}  // namespace outbox::config
