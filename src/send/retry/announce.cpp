#include "send/retry/announce.hpp"

#include <chrono>
#include <string>
#include <unordered_set>

#include "base/pg/error.hpp"
#include "write/topic/rule.hpp"

namespace outbox::retry {

namespace {

using Clock = std::chrono::steady_clock;

// Thousands of topics may fail together: in a minute each is named once, and so many of them; then a line says that there are more.
class Said {
 public:
  Said(int level, const char* more, const char* hint) : level_(level), more_(more), hint_(hint) {}
  bool may_name(std::string_view topic) {
    constexpr std::size_t most = 20;
    constexpr std::chrono::minutes pause{1};
    if (const auto now = Clock::now(); now - since_ >= pause) {
      said_.clear();
      since_ = now;
    }
    if (said_.size() > most || !said_.emplace(topic).second) return false;
    if (said_.size() <= most) return true;
    pg::call([this] {
      ereport(level_, (errmsg("outbox: %s", more_), hint_ ? errhint("%s", hint_) : 0, errhidestmt(true)));
    });
    return false;
  }

 private:
  int level_;
  const char* more_;
  const char* hint_;
  std::unordered_set<std::string> said_;
  Clock::time_point since_{};
};

Said dead{WARNING, "messages of more topics are dead letters", "See outbox.topics and outbox.dead_letters."};
Said refusing{WARNING, "messages of more topics are parked and tried again", "See outbox.topics."};
Said works{LOG, "more topics work again", nullptr};

}  // namespace

std::string id_text(const std::array<std::uint8_t, 16>& message_id) {
  constexpr const char* digits = "0123456789abcdef";
  std::string text;
  for (std::size_t i = 0; i < message_id.size(); i++) {
    if (i == 4 || i == 6 || i == 8 || i == 10) text += '-';
    text += digits[message_id[i] >> 4U];
    text += digits[message_id[i] & 0xfU];
  }
  return text;
}

void announce_dead(std::string_view topic, const char* message_id, std::uint64_t count, const char* reason) {
  if (!dead.may_name(topic)) return;
  constexpr const char* see = "See outbox.dead_letters; outbox.resend() sends it again, outbox.discard() gives it up.";
  const std::string others = count > 2    ? "So are " + std::to_string(count - 1) + " more. "
                             : count == 2 ? "So is 1 more. "
                                          : "";
  pg::call([&] {
    ereport(WARNING, (errmsg("outbox: message \"%s\" of topic \"%.*s\" is a dead letter", message_id,
                             static_cast<int>(topic.size()), topic.data()),
                      errdetail("%s", reason), errhint("%s%s", others.c_str(), see), errhidestmt(true)));
  });
}

void announce_refusing(std::string_view topic, const std::function<std::string()>& first, const char* reason) {
  if (!refusing.may_name(topic)) return;
  const std::string found = first();
  const char* message_id = found.c_str();
  const int size = static_cast<int>(topic.size());
  const std::string_view pattern = topic::pattern_of(topic);
  const std::string_view rule = pattern.empty() ? topic : pattern;
  pg::call([&] {
    ereport(WARNING,
            (message_id[0] != '\0'
                 ? errmsg("outbox: message \"%s\" of topic \"%.*s\" is parked and tried again, and so are those that "
                          "come after it",
                          message_id, size, topic.data())
                 : errmsg("outbox: messages of topic \"%.*s\" are parked and tried again", size, topic.data()),
             errdetail("%s", reason),
             errhint("See outbox.parked_messages; how often and how soon is set with outbox.set_topic('%.*s', attempts "
                     "=> ..., backoff => ...).",
                     static_cast<int>(rule.size()), rule.data()),
             errhidestmt(true)));
  });
}

void announce_works(std::string_view topic) {
  if (!works.may_name(topic)) return;
  pg::call([&] {
    ereport(LOG, (errmsg("outbox: topic \"%.*s\" works again, and what was parked of it is sent",
                         static_cast<int>(topic.size()), topic.data()),
                  errhidestmt(true)));
  });
}

}  // namespace outbox::retry
