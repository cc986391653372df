#include "base/kafka/committer.hpp"

#include <cstring>
#include <span>

#include "base/net/task.hpp"

namespace outbox::kafka {

// A commit waits for a coordinator for session.timeout.ms.
Committer::Committer(const std::vector<Property>& properties, const std::string& group)
    : consumer_(std::make_unique<Consumer>(
          std::vector<Property>{}, properties,
          std::vector<Property>{{"group.id", group}, {"session.timeout.ms", "3000"}, {"socket.timeout.ms", "3000"}})),
      results_(handle() ? rd_kafka_queue_new(handle()) : nullptr) {}

// librdkafka repeats a commit for as long as its broker hangs, and nothing ends the client before that (its issue 3740). The server
// could not shut down meanwhile, so such a client is left to a thread.
Committer::~Committer() {
  if (result()) return;
  results_.reset();
  Consumer* busy = consumer_.release();
  try {
    net::Task<> ending([busy] { delete busy; });
    if (!ending.has_ended(std::chrono::milliseconds(250))) ending.abandon();
  } catch (const std::exception&) {
    net::skip_exit_handlers();  // Without a thread, the client stays until the process ends.
  }
}

void Committer::commit(const std::string& topic, const Offsets& offsets, const std::string& metadata) {
  const PartitionsHandle list(rd_kafka_topic_partition_list_new(static_cast<int>(offsets.size())));
  for (const auto& [partition, offset] : offsets) {
    rd_kafka_topic_partition_t* added = rd_kafka_topic_partition_list_add(list.get(), topic.c_str(), partition);
    added->offset = offset;
    if (metadata.empty()) continue;
    // The list frees it.
    added->metadata = std::memcpy(rd_kafka_mem_malloc(nullptr, metadata.size()), metadata.data(), metadata.size());
    added->metadata_size = metadata.size();
  }
  result_ = results_ ? rd_kafka_commit_queue(handle(), list.get(), results_.get(), nullptr, nullptr)
                     : RD_KAFKA_RESP_ERR__INVALID_ARG;
  if (result_ == RD_KAFKA_RESP_ERR_NO_ERROR) result_.reset();
}

std::optional<rd_kafka_resp_err_t> Committer::result() {
  if (!results_) return result_;
  // The clients that read report the same troubles. Nobody else empties these two queues.
  consumer_->poll();
  const QueueHandle of_group(rd_kafka_queue_get_consumer(handle()));
  while (const EventHandle event{rd_kafka_queue_poll(of_group.get(), 0)})
    is_group_refused_ |= rd_kafka_event_error(event.get()) == RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED;
  const EventHandle event{rd_kafka_queue_poll(results_.get(), 0)};
  if (!event) return result_;
  result_ = rd_kafka_event_error(event.get());
  if (const auto* list = rd_kafka_event_topic_partition_list(event.get()))
    for (const auto& partition : std::span(list->elems, static_cast<std::size_t>(list->cnt)))
      if (partition.err) result_ = partition.err;
  return result_;
}

}  // namespace outbox::kafka
