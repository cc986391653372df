// What the catalogs say about a database: is the extension there and complete, whose messages are these, may we work?
#pragma once

#include <string>

#include "base/pg/postgres.hpp"
#include "base/shared/shared.hpp"
#include "write/log/identity.hpp"

namespace outbox::log {

// Server code, in a transaction with an active snapshot.
struct Catalogs {
  bool extension = false;
  Oid extension_oid = InvalidOid;
  bool paused = false;
  bool has_other_server = false;  // Whoever must wait for it sets this, see other_server.hpp.
  char version[64] = "";
  bool is_too_old = false;        // Nothing is read of such a database.
  const char* missing = nullptr;  // a part of it that somebody has dropped or renamed
  identity::Verdict verdict = identity::Verdict::none_yet;
  int32 generation = 0;
  char why[256] = "";
};
Catalogs read_catalogs();

// What a look at the catalogs found.
struct Situation {
  shared::WorkerState state = shared::WorkerState::not_running;
  Code code = Code::none;
  std::string reason;
  bool extension_gone = false;
  std::string earlier_version{};  // of the SQL, while an update is due; else empty
  [[nodiscard]] bool may_publish() const { return state == shared::WorkerState::running; }
};
Situation situation_of(const Catalogs& found);

}  // namespace outbox::log
