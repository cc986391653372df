// A captured table of a source, as the agent of its owner shows it (source/repair/serve.sql). C++ code.
//
// The source's transaction ids mean nothing here, so the barrier of differences.hpp is another one. The relay's log is marked before the
// source takes its snapshot. A change that the snapshot does not see is fetched after that mark, and so its key is left out. That holds as
// long as no other relay has had the source.
#pragma once

#include <string>

#include "compare/differences.hpp"
#include "compare/original.hpp"
#include "compare/source/session.hpp"

namespace outbox::compare {

class SourceTable final : public Original {
 public:
  // For the first two arguments of a public function.
  explicit SourceTable(FunctionCallInfo fcinfo);

  Published describe() override;
  void read_rows(Snapshot log, States& states, const Take& take) override;
  void await_published(const char* topic) override;
  void require_whole_log() override;

  // find_differences() for this table. Returns the number of rows.
  int64 compare(TakeDifference take, void* state);
  relay::Answer ask(const char* request, const std::string& arguments = "null") {
    return session_.ask(request_for(request, arguments));
  }
  // False if the topic's present messages are still at the source after so long.
  bool await_for(const char* topic, std::chrono::seconds timeout);

  [[nodiscard]] const char* source() const { return source_.c_str(); }
  // After describe().
  [[nodiscard]] const char* name() const { return name_.c_str(); }

 private:
  [[nodiscard]] relay::Request request_for(const char* request, const std::string& arguments) const {
    return {call_of_agent_.c_str(), {{relation_}, {request}, {arguments}}};
  }

  std::string source_;
  TimestampTz held_since_;
  SourceSession session_;
  std::string relation_;  // its OID at the source
  std::string call_of_agent_;
  std::string name_;
};

}  // namespace outbox::compare
