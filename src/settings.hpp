// Every outbox.* setting in one place.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/pg/postgres.hpp"

namespace outbox::settings {

extern bool enabled;
extern bool auto_update;
extern char* server;
extern char* console_url;
extern char* headers;
extern int max_message_bytes;
extern int max_databases;
extern int max_workers_per_database;
extern int max_lanes;
extern bool allow_data_loss;
extern int workers_per_database;
constexpr int max_consumers = 8;
extern int consumers_per_database;
extern int consumer_memory;   // kB
extern int segment_max_age;   // s
extern int segment_max_size;  // kB
extern int retention;         // s; -1: for ever
extern int dedup_retention;   // s
extern int inbox_retention;   // s

extern int source_poll_interval;       // ms
extern int source_busy_poll_interval;  // ms
extern bool throwaway;
extern int source_timeout;       // ms
extern int source_parked_limit;  // kB; 0: none

extern int follow_delay;     // ms
extern int follow_max_size;  // kB
extern int verify_interval;  // s; 0: never

extern int topic_stall_timeout;  // ms
extern bool check_topic_limits;

enum WaitForStandbys : int { standbys_auto, standbys_on, standbys_off };
extern int wait_for_standbys;
extern char* standby_slots;
extern bool check_after_crash;
// The names in a list of replication slots, in lower case.
std::vector<std::string> names_in(std::string_view list);

enum ArchiveMode : int { archive_keep, archive_detach, archive_function };
extern int archive_mode;

// Messages that may wait for Kafka in a database; 0: any number.
extern int backlog_limit;
enum BacklogAction : int { warn, reject };
extern int backlog_limit_action;

// `check_headers` checks a value of outbox.headers.
void define(GucStringCheckHook check_headers);

}  // namespace outbox::settings
