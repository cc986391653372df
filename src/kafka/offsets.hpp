// Asks Kafka which partitions a topic has, where they begin and end, and how far a consumer group is.
#pragma once

#include <librdkafka/rdkafka.h>

#include <vector>

#include "kafka/consumer.hpp"

namespace outbox::kafka {

// With an error there are either no partitions, or all of them, and some have no leader.
struct Offsets {
  rd_kafka_resp_err_t error = RD_KAFKA_RESP_ERR_NO_ERROR;
  std::vector<PartitionOffsets> partitions;
};

// Blocks for up to some seconds; on any thread. `of_group`: with what the client's group.id has committed.
Offsets read_offsets(rd_kafka_t* client, rd_kafka_topic_t* topic, const Times& times, bool of_group);

}  // namespace outbox::kafka
