#include "base/kafka/committer.hpp"

#include <span>

namespace outbox::kafka {

// A commit waits for a coordinator for session.timeout.ms, and the destructor waits for the commit.
Committer::Committer(const std::vector<Property>& properties, const std::string& group)
    : consumer_({}, properties, {{"group.id", group}, {"session.timeout.ms", "3000"}, {"socket.timeout.ms", "3000"}}),
      results_(consumer_.handle() ? rd_kafka_queue_new(consumer_.handle()) : nullptr) {}

void Committer::commit(const std::string& topic, const Offsets& offsets) {
  const PartitionsHandle list(rd_kafka_topic_partition_list_new(static_cast<int>(offsets.size())));
  for (const auto& [partition, offset] : offsets)
    rd_kafka_topic_partition_list_add(list.get(), topic.c_str(), partition)->offset = offset;
  result_ = results_ ? rd_kafka_commit_queue(consumer_.handle(), list.get(), results_.get(), nullptr, nullptr)
                     : RD_KAFKA_RESP_ERR__INVALID_ARG;
  if (result_ == RD_KAFKA_RESP_ERR_NO_ERROR) result_.reset();
}

std::optional<rd_kafka_resp_err_t> Committer::result() {
  if (!results_) return result_;
  // The clients that read report the same troubles. Nobody else empties these two queues.
  consumer_.poll();
  const QueueHandle of_group(rd_kafka_queue_get_consumer(consumer_.handle()));
  while (EventHandle{rd_kafka_queue_poll(of_group.get(), 0)}) {
  }
  const EventHandle event{rd_kafka_queue_poll(results_.get(), 0)};
  if (!event) return result_;
  result_ = rd_kafka_event_error(event.get());
  if (const auto* list = rd_kafka_event_topic_partition_list(event.get()))
    for (const auto& partition : std::span(list->elems, static_cast<std::size_t>(list->cnt)))
      if (partition.err) result_ = partition.err;
  return result_;
}

}  // namespace outbox::kafka
