// A process that talks to Kafka for one call in a user's session, where librdkafka's threads must not run. It connects to no database,
// so it is in nobody's way. The two talk through a pair of queues in dynamic shared memory. C++ code.
#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/kafka/client.hpp"
#include "base/pg/postgres.hpp"

namespace outbox::process {

// The process as its session sees it. After an error the end of the transaction detaches the queues, and then the process ends.
class Helper {
 public:
  // `function` is the C symbol that calls run_helper(), `type` is shown by ps, and `task` completes "the process that ...".
  // The process would not start during recovery, so the caller rules that out.
  Helper(const char* function, const char* type, const char* task);

  // If the process is gone, the next receive() says so.
  void send(std::string_view bytes);
  // Waits, and can be cancelled. The bytes are valid until the next call; nullopt means that the process has ended.
  std::optional<std::string_view> receive();
  void close();

 private:
  dsm_segment* memory_ = nullptr;
  shm_mq_handle* requests_ = nullptr;
  shm_mq_handle* answers_ = nullptr;
};

// The session as its process sees it. Each method throws Ended if the session no longer listens.
class Session {
 public:
  struct Ended {};

  explicit Session(dsm_segment* memory);

  // At a shutdown these two exit the process, and an exit runs no destructors.
  std::string_view receive();
  void send(std::string_view bytes);
  // For a process that expects no further request. It throws at a shutdown as well, so destructors run.
  void throw_if_ended();

 private:
  shm_mq_handle* requests_;
  shm_mq_handle* answers_;
};

// The main function of the process. `argument` is the one that the server has passed.
[[noreturn]] void run_helper(Datum argument, void (*work)(Session&));

// A message of texts, none of which has a zero byte. Each property adds its name and its value.
std::string pack_words(std::span<const std::string> words, std::span<const kafka::Property> properties = {});
std::vector<std::string> unpack_words(std::string_view message);
std::vector<kafka::Property> properties_in(std::span<const std::string> words);

}  // namespace outbox::process
