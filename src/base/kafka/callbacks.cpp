#include "base/kafka/callbacks.hpp"

#include "base/kafka/login/token_provider.hpp"
#include "base/net/resolver.hpp"

namespace outbox::kafka {

void Callbacks::use_in(rd_kafka_conf_t* conf) {
  rd_kafka_conf_set_opaque(conf, this);
  rd_kafka_conf_set_resolve_cb(conf, resolve);
  rd_kafka_conf_set_throttle_cb(conf, throttle);
}

void Callbacks::begin(rd_kafka_t* client, const std::vector<Property>& properties, int wake_fd) {
  client_ = client;
  tokens_ = TokenProvider::of(properties);
  if (!tokens_) return;
  tokens_->attach(client, wake_fd);
  health_.watch_tokens(tokens_);
}

void Callbacks::end() {
  ended_ = true;
  if (tokens_) tokens_->detach(client_);
}

int Callbacks::resolve(const char* name, const char* service, const addrinfo* hints, addrinfo** found,
                       void* callbacks) {
  if (name != nullptr) return net::look_up(name, service, *hints, found, static_cast<Callbacks*>(callbacks)->ended_);
  freeaddrinfo(*found);
  return 0;
}

void Callbacks::throttle(rd_kafka_t*, const char*, std::int32_t, int pause_ms, void* callbacks) {
  static_cast<Callbacks*>(callbacks)->health_.throttled(std::chrono::milliseconds(pause_ms), Clock::now());
}

}  // namespace outbox::kafka
