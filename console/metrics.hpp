// Turns the rows of outbox.metrics into Prometheus' text format, version 0.0.4.
#pragma once

#include <string>

#include "session.hpp"

namespace outbox::console {

std::string scrape(Session& session);

}  // namespace outbox::console
