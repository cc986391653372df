#include "managed/relay/greeting.hpp"

#include "managed/relay/protocol.hpp"

namespace outbox::relay {

namespace {

[[noreturn]] void refuse_pooler() {
  throw Trouble(Code::source_refuses,
                "this address is that of a pooler in transaction mode, which gives each call another session: give "
                "outbox.add_source() the direct address of the database, or that of a pooler in session mode");
}

}  // namespace

void Greeting::step(Link& link) {
  if (const Answer answer = link.step()) {
    const Greeted greeted = read_greeted(answer);
    if (stage_ != Stage::first && greeted.pid != pid_) refuse_pooler();
    pid_ = greeted.pid;
    can_watch_ = greeted.can_watch;
    if (stage_ == Stage::again) second_.emplace(sockets_, options_, timeout_);
    stage_ = pid_ == link.announced_pid() ? Stage::done : static_cast<Stage>(static_cast<int>(stage_) + 1);
  }
  if (second_) step_second();
  if (!second_ && !is_done() && link.is_idle()) link.send(greeting_request());
}

void Greeting::step_second() {
  std::int64_t pid = 0;
  try {
    const Answer answer = second_->step();
    if (!answer && second_->is_idle()) second_->send(greeting_request());
    if (!answer) return;
    pid = read_greeted(answer).pid;
  } catch (const Trouble&) {
    pid = 0;  // A pool or a role may be limited to the one session that the first connection keeps.
  }
  if (pid == pid_) refuse_pooler();
  second_.reset();
  stage_ = Stage::last;
}

}  // namespace outbox::relay
