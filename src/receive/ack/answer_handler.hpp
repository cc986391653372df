// Calls the functions of outbox.on_ack() and outbox.on_missing_ack(). Server code, as the extension's owner.
#pragma once

#include "receive/call/handler.hpp"

namespace outbox::consume {

struct AnswerArguments {
  pg::Value message_id;
  pg::Value consumer;
  pg::Value topic;
  pg::Value noted_key;  // for a message that has left the log
  pg::Value result{JSONBOID, 0, true};
  pg::Value late = false;
  pg::Value state{TEXTOID, 0, true};
  pg::Value error_code{TEXTOID, 0, true};
};

// An error if the name of its role has passed to another role.
Handler checked_handler(const pg::Value& stored, const pg::Value& role_id, Handler::Of kind);
// It reads the message only if the function takes a part of it.
void call_for_answer(Handler& handler, const AnswerArguments& answer);

}  // namespace outbox::consume
