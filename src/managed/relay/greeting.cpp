#include "managed/relay/greeting.hpp"

#include "version.hpp"

namespace outbox::relay {

namespace {

[[noreturn]] void refuse_pooler() {
  throw Trouble(Code::source_refuses,
                "this address is that of a pooler in transaction mode, which gives each call another session: give "
                "outbox.add_source() the direct address of the database, or that of a pooler in session mode");
}

[[noreturn]] void refuse_older_script(const std::string& version) {
  throw Trouble(Code::older_source,
                "the script of the source" + (version.empty() ? "" : ", version " + version + ",") +
                    " is older than this relay: run outbox-events.sql of version " + sql_version +
                    " there, or outbox-source.sql if it has that. The relay then goes on by itself");
}

}  // namespace

void Greeting::step(Link& link) {
  if (const Answer answer = link.step()) {
    const Greeted greeted = read_greeted(answer);
    if (greeted.version && is_older(*greeted.version)) refuse_older_script(*greeted.version);
    if (stage_ != Stage::first && greeted.pid != found_.pid) refuse_pooler();
    found_ = greeted;
    if (stage_ == Stage::again) second_.emplace(sockets_, options_, timeout_);
    stage_ = found_.pid == link.announced_pid() ? Stage::done : static_cast<Stage>(static_cast<int>(stage_) + 1);
  }
  if (second_) step_second();
  if (!second_ && !is_done() && link.is_idle()) link.send(greeting_request());
}

void Greeting::step_second() {
  std::int64_t pid = 0;
  try {
    const std::optional<Greeted> greeted = greet(*second_);
    if (!greeted) return;
    pid = greeted->pid;
  } catch (const Trouble&) {
    pid = 0;  // A pool or a role may be limited to the one session that the first connection keeps.
  }
  if (pid == found_.pid) refuse_pooler();
  second_.reset();
  stage_ = Stage::last;
}

}  // namespace outbox::relay
