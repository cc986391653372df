// The schemas that this database has, kept in the process. They are read with the latest snapshot, as the rules of topics are, and again
// after each relcache invalidation of their tables. Server code.
#pragma once

#include <memory>
#include <string_view>

#include "base/pg/postgres.hpp"
#include "write/schema/codec.hpp"

namespace outbox::schema {

struct Stored {
  int32 id = 0;
  std::unique_ptr<const Codec> codec;
};

// The schema that is chosen for the key or the value of a message.
struct Choice {
  const Stored* stored = nullptr;
  std::string_view message;      // of a Protobuf schema; empty: its first. For a union of Avro, the header "type".
  bool is_unknown_type = false;  // The topic has schemas for types, and none that holds for this message.
  std::string_view type;         // its header, if the topic has schemas for types
};

// These give nullptr if there is no schema. What they give is valid until the next call of any. `headers`: jsonb, or 0 for none.
Choice choose(std::string_view topic, Part part, Datum headers);
inline const Stored* of_topic(std::string_view topic, Part part) { return choose(topic, part, 0).stored; }
const Stored* of_id(int32 id);

// In the registry's framing a record begins with a zero byte and the id.
constexpr std::size_t frame_size = 5;
// 0: the bytes are not framed. No server call.
int32 id_in(std::string_view bytes);

int sqlstate_of(json::Error::Kind kind);
// The hint for an error of the kind `unsupported`.
constexpr const char* needs_another_build =
    "Install a build of outbox with a current libprotobuf, and restart the server.";
// UTF-8 as text of this database, with "?" for characters that it does not have.
const char* in_database_encoding(const char* utf8);

void define_catalog_callback();

}  // namespace outbox::schema
