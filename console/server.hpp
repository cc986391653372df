// cpp-httplib's server, with a limit on how much of a request it reads.
//
// cpp-httplib 0.11 keeps a request line or a header in memory however long it is, and any number of headers, before it compares
// anything with its limits. So this class hands it each connection through a stream that ends at ours.
#pragma once

#include <httplib.h>

namespace outbox::console {

class Server final : public httplib::Server {
 public:
  Server();

 private:
  bool process_and_close_socket(socket_t socket) override;
};

}  // namespace outbox::console
