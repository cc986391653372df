// Calls a handler: the function of a subscription, of outbox.on_ack() or of outbox.on_missing_ack(). Server code.
#pragma once

#include <cstdint>
#include <span>

#include "base/pg/callee.hpp"
#include "base/pg/role.hpp"
#include "base/pg/sql.hpp"
#include "receive/call/binding.hpp"

namespace outbox::consume {

// Lifetime: the memory context in which it is made, within one transaction.
class Handler {
 public:
  // Subscribers may have the function of a subscription; the others need an operator.
  enum class Of : std::uint8_t { subscription, acks, missing_acks };

  // `stored`: a value of type outbox._handler. As the extension's owner.
  explicit Handler(Datum stored, Of kind = Of::subscription);

  // In the consumer process: this handler will finish() the transaction.
  void begin() const;
  // As the role, with the search_path that it had; settings that the function changes are put back.
  // During the call outbox.headers has the trace context of the record. The result is NULL unless the function returns jsonb.
  pg::Value call(std::span<const pg::Value> given);
  [[nodiscard]] bool takes_content() const { return binding_.takes_content(); }
  // After the rollback of a subtransaction, with which the cache of the function may have ended.
  void forget_cache() { function_.fn_extra = nullptr; }
  // In the consumer process, before the commit: runs deferred triggers as the role, and removes what the function has left in the
  // session, where functions of other roles would meet it.
  void finish() const;

  // A mirror's handler names outbox.mirror(), which is not called: table/mirror/mirror.hpp does the work between
  // enter() and leave().
  [[nodiscard]] bool is_mirror() const { return is_mirror_; }
  struct Entered {
    pg::CurrentRole before;
    int guc_level;
    Oid acting_before;
  };
  // `role` is the handler's, or one whose privileges that has. After an error, the caller resets pg::acting_role.
  [[nodiscard]] Entered enter(Oid role) const;
  static void leave(const Entered& entered);

 private:
  template <class F>
  void as_role(std::span<const pg::Value> arguments, F body) const;

  pg::Callee callee_{};
  const char* search_path_;
  bool is_mirror_;
  Of kind_;
  Oid result_type_ = InvalidOid;
  Binding binding_;
  FmgrInfo function_{};
};

}  // namespace outbox::consume
