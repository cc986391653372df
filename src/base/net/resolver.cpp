#include "base/net/resolver.hpp"

#include <cerrno>
#include <chrono>
#include <exception>
#include <utility>

namespace outbox::net {

Task<Resolved> begin_lookup(std::string name, std::string service, const addrinfo& hints) {
  Task<Resolved> lookup([name = std::move(name), service = std::move(service), wanted = hints] {
    addrinfo* found = nullptr;
    const int error = getaddrinfo(name.c_str(), service.empty() ? nullptr : service.c_str(), &wanted, &found);
    return Resolved{error, errno, std::unique_ptr<addrinfo, Deleter<freeaddrinfo>>(error == 0 ? found : nullptr)};
  });
  lookup.detach();
  return lookup;
}

int look_up(const char* name, const char* service, const addrinfo& hints, addrinfo** found,
            const std::atomic<bool>& given_up) {
  constexpr std::chrono::milliseconds turn{20};
  try {
    Task<Resolved> lookup = begin_lookup(name, service, hints);
    while (!lookup.has_ended(turn))
      if (given_up) return EAI_AGAIN;
    Resolved answer = lookup.take();
    errno = answer.system_error;
    *found = answer.addresses.release();
    return answer.error;
  } catch (const std::exception&) {  // no thread or no memory just now; librdkafka asks again
    return EAI_AGAIN;
  }
}

}  // namespace outbox::net
