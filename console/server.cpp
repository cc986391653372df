#include "server.hpp"

#include <algorithm>
#include <array>
#include <chrono>
#include <string_view>

namespace outbox::console {

namespace {

constexpr size_t max_head_bytes = 64 << 10;  // the request line and all headers
constexpr size_t max_body_bytes = 8 << 20;

// A stream whose calls block is always ready. Without "override", since each version of cpp-httplib declares only some of these.
// NOLINTBEGIN(modernize-use-override)
struct BlockingStream : httplib::Stream {
  [[nodiscard]] bool is_readable() const { return true; }
  [[nodiscard]] bool is_writable() const { return true; }
  [[nodiscard]] bool wait_readable() const { return true; }
  [[nodiscard]] bool wait_writable() const { return true; }
  [[nodiscard]] time_t duration() const { return 0; }
};
// NOLINTEND(modernize-use-override)

// One accepted connection. cpp-httplib has given its socket timeouts, so no call here blocks for longer than those.
class Connection final : public BlockingStream {
 public:
  explicit Connection(socket_t socket) : socket_(socket) {}
  Connection(const Connection&) = delete;
  Connection& operator=(const Connection&) = delete;

  // To close a socket with unread bytes resets the connection, and a client that is still sending would never see the refusal.
  ~Connection() override {
    shutdown(socket_, SHUT_WR);
    std::array<char, 16 << 10> ignored{};
    const auto until = std::chrono::steady_clock::now() + std::chrono::seconds{2};
    while (head_left_ == 0 && std::chrono::steady_clock::now() < until)
      if (recv(socket_, ignored.data(), ignored.size(), 0) <= 0) break;
    close(socket_);
  }

  void begin_body() { in_head_ = false; }

  ssize_t read(char* into, size_t size) override {
    if (!in_head_) return read_buffered(into, size);
    if (head_left_ == 0) return 0;
    const ssize_t got = read_buffered(into, std::min(size, head_left_));
    if (got > 0) head_left_ -= static_cast<size_t>(got);
    return got;
  }
  ssize_t write(const char* from, size_t size) override { return send(socket_, from, size, MSG_NOSIGNAL); }
  [[nodiscard]] socket_t socket() const override { return socket_; }
  void get_remote_ip_and_port(std::string&, int&) const override {}
  void get_local_ip_and_port(std::string&, int&) const override {}

 private:
  // cpp-httplib reads the head byte by byte, which would take a system call for each.
  ssize_t read_buffered(char* into, size_t size) {
    if (unread_.empty()) {
      const ssize_t got = recv(socket_, buffer_.data(), buffer_.size(), 0);
      if (got <= 0) return got;
      unread_ = {buffer_.data(), static_cast<size_t>(got)};
    }
    const size_t taken = unread_.copy(into, size);
    unread_.remove_prefix(taken);
    return static_cast<ssize_t>(taken);
  }

  socket_t socket_;
  std::array<char, 16 << 10> buffer_{};
  std::string_view unread_;  // in buffer_
  size_t head_left_ = max_head_bytes;
  bool in_head_ = true;
};

}  // namespace

Server::Server() { set_payload_max_length(max_body_bytes); }

// One request a connection. The body of a refused request stays unread, and on a connection that is kept open it would be taken for
// the next request, with headers that another site has written.
bool Server::process_and_close_socket(socket_t socket) {
  Connection connection(socket);
  const auto after_head = [&connection](httplib::Request&) { connection.begin_body(); };
  bool closed = false;
  // Later versions of cpp-httplib also take the addresses of both ends, which the console does not use.
  const auto process = [&](auto* self) {
    if constexpr (requires { self->process_request(connection, true, closed, after_head); })
      return self->process_request(connection, true, closed, after_head);
    else
      return self->process_request(connection, "", 0, "", 0, true, closed, after_head);
  };
  return process(this);
}

}  // namespace outbox::console
