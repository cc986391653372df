// A repair *holds* a mirror: no batch begins until the repair has ended. The hold is a lock of the repair's session, so it outlasts that
// session's commits, and ends with an error or with the session. outbox._held_subscriptions shows it. Server code.
//
// A second lock of the same kind only *watches* the mirror. Batches go on, and note the keys that they write.
#pragma once

#include "base/pg/lookup.hpp"

namespace outbox::consume::hold {

enum class Kind : uint8 { holds, watches };

inline LOCKTAG tag_of(const char* subscription, Kind kind) {
  const uint32 hash =
      hash_bytes(reinterpret_cast<const unsigned char*>(subscription), static_cast<int>(strlen(subscription)));
  LOCKTAG tag;
  SET_LOCKTAG_OBJECT(tag, MyDatabaseId, pg::relation_oid("_subscription"), hash, static_cast<uint16>(kind));
  return tag;
}

// Waits for the batch that is under way, and for another hold.
inline void take(const LOCKTAG& tag) { (void)LockAcquire(&tag, ExclusiveLock, true, false); }
inline void release(const LOCKTAG& tag) { (void)LockRelease(&tag, ExclusiveLock, true); }

// For a batch. False: a repair has this lock. Otherwise none gets it until the transaction ends.
inline bool keep_away(const char* subscription, Kind kind = Kind::holds) {
  const LOCKTAG tag = tag_of(subscription, kind);
  return LockAcquire(&tag, RowShareLock, false, true) != LOCKACQUIRE_NOT_AVAIL;
}

}  // namespace outbox::consume::hold
