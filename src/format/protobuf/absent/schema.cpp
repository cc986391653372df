// Replaces the other files of src/format/protobuf in a build with PROTOBUF=no. No schema can be made, so its methods
// are never reached.
#include "format/protobuf/schema.hpp"

#include "format/avro/schema.hpp"

namespace outbox::protobuf {

namespace {

[[noreturn]] void refuse() {
  throw json::Error(json::Error::Kind::unsupported,
                    "the schema is Protobuf, and outbox was built without Protobuf (make PROTOBUF=no)");
}

}  // namespace

Schema::Schema(std::string_view, std::span<const std::string_view>) { refuse(); }
std::string Schema::full_name(std::string_view) const { refuse(); }
std::string Schema::name_in(std::string_view) const { refuse(); }
void Schema::append_indexes(std::string_view, std::string&) const { refuse(); }
void Schema::encode(std::string_view, std::string_view, std::string&) const { refuse(); }
void Schema::encode_key(std::string_view, std::string_view, std::string&) const { refuse(); }
void Schema::decode(std::string_view, std::string&) const { refuse(); }
bool looks_serialized(std::string_view) { refuse(); }

}  // namespace outbox::protobuf
