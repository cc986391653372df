#include "base/process/helper.hpp"

#include <algorithm>

#include "base/pg/error.hpp"
#include "base/process/errand.hpp"

namespace outbox::process {

namespace {

constexpr std::size_t request_queue_bytes = std::size_t{64} * 1024;
constexpr std::size_t answer_queue_bytes = std::size_t{1024} * 1024;

// Server code.
BackgroundWorkerHandle* start_helper(const char* function, const char* type, const char* task, dsm_handle memory) {
  BackgroundWorker worker{};
  worker.bgw_flags = BGWORKER_SHMEM_ACCESS;
  worker.bgw_start_time = BgWorkerStart_RecoveryFinished;
  worker.bgw_restart_time = BGW_NEVER_RESTART;
  worker.bgw_notify_pid = MyProcPid;
  worker.bgw_main_arg = UInt32GetDatum(memory);
  strlcpy(worker.bgw_library_name, "outbox", sizeof worker.bgw_library_name);
  strlcpy(worker.bgw_function_name, function, sizeof worker.bgw_function_name);
  pg_snprintf(worker.bgw_name, sizeof worker.bgw_name, "%s for PID %d", type, MyProcPid);
  strlcpy(worker.bgw_type, type, sizeof worker.bgw_type);
  BackgroundWorkerHandle* handle = nullptr;
  if (!RegisterDynamicBackgroundWorker(&worker, &handle))
    ereport(ERROR, (errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED), errmsg("could not start the process that %s", task),
                    errdetail("All slots of max_worker_processes (%d) are in use.", max_worker_processes),
                    errhint("Try again later, or raise max_worker_processes and restart the server.")));
  return handle;
}

std::optional<std::string_view> wait_for_message(shm_mq_handle* queue) {
  Size size = 0;
  void* data = nullptr;
  const shm_mq_result result = pg::call([&] {
    CHECK_FOR_INTERRUPTS();
    shm_mq_result got = SHM_MQ_DETACHED;
    wait_outside_transaction([&] { got = shm_mq_receive(queue, &size, &data, false); });
    return got;
  });
  if (result != SHM_MQ_SUCCESS) return std::nullopt;
  return std::string_view(static_cast<const char*>(data), size);
}

}  // namespace

Helper::Helper(const char* function, const char* type, const char* task) {
  pg::call([&] {
    memory_ = dsm_create(request_queue_bytes + answer_queue_bytes, 0);
    if (Errand::current) Errand::current->keep_segment(memory_);
    auto* address = static_cast<char*>(dsm_segment_address(memory_));
    shm_mq* requests = shm_mq_create(address, request_queue_bytes);
    shm_mq* answers = shm_mq_create(address + request_queue_bytes, answer_queue_bytes);
    shm_mq_set_sender(requests, MyProc);
    shm_mq_set_receiver(answers, MyProc);
    BackgroundWorkerHandle* process = start_helper(function, type, task, dsm_segment_handle(memory_));
    requests_ = shm_mq_attach(requests, memory_, process);
    answers_ = shm_mq_attach(answers, memory_, process);
  });
}

void Helper::send(std::string_view bytes) {
  pg::call([&] { (void)pg::send_to_queue(requests_, bytes.data(), bytes.size()); });
}

std::optional<std::string_view> Helper::receive() { return wait_for_message(answers_); }

void Helper::close() {
  if (Errand::current) Errand::current->keep_segment(nullptr);
  pg::call([this] { dsm_detach(memory_); });
}

Session::Session(dsm_segment* memory) {
  pg::call([&] {
    auto* address = static_cast<char*>(dsm_segment_address(memory));
    auto* requests = reinterpret_cast<shm_mq*>(address);
    auto* answers = reinterpret_cast<shm_mq*>(address + request_queue_bytes);
    shm_mq_set_receiver(requests, MyProc);
    shm_mq_set_sender(answers, MyProc);
    requests_ = shm_mq_attach(requests, memory, nullptr);
    answers_ = shm_mq_attach(answers, memory, nullptr);
  });
}

std::string_view Session::receive() {
  const auto message = wait_for_message(requests_);
  if (!message) throw Ended{};
  return *message;
}

void Session::send(std::string_view bytes) {
  const bool sent = pg::call([&] {
    CHECK_FOR_INTERRUPTS();
    return pg::send_to_queue(answers_, bytes.data(), bytes.size());
  });
  if (!sent) throw Ended{};
}

void Session::throw_if_ended() {
  Size size = 0;
  void* data = nullptr;
  if (ProcDiePending || pg::call([&] { return shm_mq_receive(requests_, &size, &data, true); }) == SHM_MQ_DETACHED)
    throw Ended{};
}

void run_helper(Datum argument, void (*work)(Session&)) {
  pqsignal(SIGTERM, die);
  BackgroundWorkerUnblockSignals();
  dsm_segment* memory = dsm_attach(DatumGetUInt32(argument));
  if (memory == nullptr) proc_exit(0);  // The session was cancelled already.
  try {
    Session session(memory);
    work(session);
  } catch (const Session::Ended&) {
  } catch (const pg::ErrorInFlight&) {
    EmitErrorReport();
  } catch (...) {
    elog(LOG, "%s ends: %s", MyBgworkerEntry->bgw_type, pg::exception_text());
  }
  proc_exit(0);
}

std::string pack_words(std::span<const std::string> words, std::span<const kafka::Property> properties) {
  std::string message;
  for (const std::string& word : words) message.append(word).append(1, '\0');
  for (const auto& [name, value] : properties) message.append(name).append(1, '\0').append(value).append(1, '\0');
  return message;
}

std::vector<std::string> unpack_words(std::string_view message) {
  std::vector<std::string> words;
  while (!message.empty()) {
    const std::string& word = words.emplace_back(message.substr(0, message.find('\0')));
    message.remove_prefix(std::min(word.size() + 1, message.size()));
  }
  return words;
}

std::vector<kafka::Property> properties_in(std::span<const std::string> words) {
  std::vector<kafka::Property> properties;
  for (std::size_t i = 0; i + 1 < words.size(); i += 2) properties.emplace_back(words[i], words[i + 1]);
  return properties;
}

}  // namespace outbox::process
