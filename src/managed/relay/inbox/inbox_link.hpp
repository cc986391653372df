// The connection of a consumer process to one source: it lists the subscriptions there, carries their requests, and fetches the figures
// for alerts. It has one request at a time, so each reply tells how things stand after all earlier requests. After any trouble but a
// failed batch it forgets the subscriptions, which begin anew from what the source has stored.
// Owners: the process and those subscriptions. C++ code.
#pragma once

#include <deque>
#include <memory>

#include "base/process/retry.hpp"
#include "managed/relay/address_check.hpp"
#include "managed/relay/definition.hpp"
#include "managed/relay/greeting.hpp"
#include "managed/relay/inbox/protocol.hpp"
#include "managed/relay/inbox/source_answers.hpp"

namespace outbox::relay {

class RemoteSubscription;

class InboxLink {
 public:
  // `sockets` outlives it.
  InboxLink(Definition wanted, const Sockets& sockets);

  const Definition definition;
  const std::string address;

  // receive() and send() catch all trouble with the source, and connect again later.
  void receive();
  void send();
  [[nodiscard]] Clock::time_point next() const;

  [[nodiscard]] const std::vector<Listed>& listed() const { return listed_; }
  // Grows with each connection of the process, so that the same subscription has another definition then.
  [[nodiscard]] std::uint64_t connection() const { return connection_; }
  // Whether listed() has changed since the last call.
  bool take_change() { return std::exchange(has_changed_, false); }
  void list_soon();

  void add(RemoteSubscription* subscription);
  void remove(RemoteSubscription* subscription);
  [[nodiscard]] bool may_store(const RemoteSubscription* subscription) const;
  void store(RemoteSubscription* subscription, const Request& batch);
  // Null unless the subscription belongs to the present connection.
  [[nodiscard]] SourceAnswers* answers_for(const RemoteSubscription* subscription);

 private:
  enum class Call : std::uint8_t { none, list, figures, answers, tend, store };
  // All that ends with a connection.
  struct Session {
    Session(const Sockets& sockets, const Options& options, std::chrono::milliseconds timeout)
        : link(sockets, options, timeout), greeting(sockets, options, timeout), address(sockets, options, timeout) {}
    Link link;
    Greeting greeting;
    AddressCheck address;
    SourceAnswers answers;
    bool was_for_answers = false;  // the last upkeep
    Call call = Call::none;
    Clock::time_point asked_at;
    RemoteSubscription* asking = nullptr;           // null: it was removed meanwhile
    std::deque<RemoteSubscription*> subscriptions;  // the next to be tended is first
    bool is_ours = false;                           // this relay has taken the source
    Clock::time_point list_at{};
    Clock::time_point began = Clock::now();
    // The first visit comes before them, or a restarted source would report that it may be a copy.
    Clock::time_point figures_at = began + std::chrono::seconds(3);
  };

  template <class Work>
  void guarded(Work work);
  void take_trouble(const Trouble& trouble);
  void step(Session& session);
  void take(Session& session, const Answer& reply);
  void take_list(Session& session, std::optional<std::vector<Listed>> listed);
  void ask(Session& session);
  static void send(Session& session, Call call, const Request& request, RemoteSubscription* asking = nullptr);
  [[nodiscard]] static Clock::time_point ask_at(const Session& session);
  void back_off(const std::string& reason);
  void note(const std::optional<Figures>& figures);

  const Sockets& sockets_;
  std::chrono::milliseconds timeout_;
  std::unique_ptr<Session> session_;
  process::Retry connect_{std::chrono::milliseconds(250), std::chrono::seconds(5)};
  std::vector<Listed> listed_;
  std::uint64_t connection_ = 0;
  bool has_changed_ = false;
  std::string trouble_;  // that has ended the last connection, until the next one has lasted
  std::string noted_;    // what note() has stored last
  Clock::time_point note_again_at_{};
};

}  // namespace outbox::relay
