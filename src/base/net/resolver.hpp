// Looks up the names of hosts, so that a client can end meanwhile.
//
// Where no name server answers, getaddrinfo() takes a quarter of a minute, and nothing ends it earlier; rd_kafka_destroy() waits for
// librdkafka's threads that are in it. So each lookup has a thread to itself, which knows nothing but the name. When the client ends,
// the lookup has failed for librdkafka, and that thread is left to end when the C library lets it.
#pragma once

#include <netdb.h>

#include <atomic>
#include <memory>
#include <string>

#include "base/net/task.hpp"

namespace outbox::net {

struct Resolved {
  int error = 0;         // of getaddrinfo()
  int system_error = 0;  // errno, which EAI_SYSTEM refers to
  std::unique_ptr<addrinfo, Deleter<freeaddrinfo>> addresses;
};

// The task is detached. `service` may be empty.
Task<Resolved> begin_lookup(std::string name, std::string service, const addrinfo& hints);

// As getaddrinfo(). `given_up`: nobody wants the answer any longer.
int look_up(const char* name, const char* service, const addrinfo& hints, addrinfo** found,
            const std::atomic<bool>& given_up);

}  // namespace outbox::net
