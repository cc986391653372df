// The descriptors of a schema, and the messages that are made of them.
#pragma once

#include <google/protobuf/dynamic_message.h>

#include "format/avro/types.hpp"
#include "format/protobuf/library.hpp"
#include "format/protobuf/schema.hpp"

namespace outbox::protobuf {

struct Types {
  [[nodiscard]] const pb::Descriptor& named(std::string_view message) const;
  // Removes the message indexes from the front of `body`.
  [[nodiscard]] const pb::Descriptor& indexed(std::string_view& body) const;

  // The well-known types are those that are compiled into libprotobuf.
  pb::DescriptorPool pool{pb::DescriptorPool::generated_pool()};
  pb::DynamicMessageFactory factory;
  const pb::FileDescriptor* file = nullptr;
};

// The full name of a message or an enum. The library gives a string or a view, depending on its version.
template <class Type>
std::string name_of(const Type& type) {
  return std::string(type.full_name());
}

// A schema may define a message of its own under the name of a well-known type, with other fields.
inline pb::Descriptor::WellKnownType well_known(const pb::Descriptor& type) {
  const bool is_built_in = type.file()->pool() == pb::DescriptorPool::generated_pool();
  return is_built_in ? type.well_known_type() : pb::Descriptor::WELLKNOWNTYPE_UNSPECIFIED;
}

// These well-known types are strings in JSON.
inline bool is_written_as_string(pb::Descriptor::WellKnownType kind) {
  return kind == pb::Descriptor::WELLKNOWNTYPE_TIMESTAMP || kind == pb::Descriptor::WELLKNOWNTYPE_DURATION ||
         kind == pb::Descriptor::WELLKNOWNTYPE_FIELDMASK;
}

// For other fields JSON's null means that they are not set.
inline bool has_null_as_value(const pb::FieldDescriptor& field) {
  if (field.enum_type()) return field.enum_type()->full_name() == "google.protobuf.NullValue";
  return field.message_type() && well_known(*field.message_type()) == pb::Descriptor::WELLKNOWNTYPE_VALUE;
}

// Owns the messages of one call. Two bytes of input can make a message with a thousand fields, so their memory is limited.
class Messages {
 public:
  explicit Messages(Types& types) : types_(types), arena_(options()) {}

  pb::Message& make(const pb::Descriptor& type) { return *types_.factory.GetPrototype(&type)->New(&arena_); }
  // The message that the URL of an Any names, or nullptr.
  pb::Message* make(std::string_view url) {
    const pb::Descriptor* type = types_.pool.FindMessageTypeByName(std::string(url.substr(url.rfind('/') + 1)));
    return type && !type->options().map_entry() ? &make(*type) : nullptr;
  }
  static bool has_room() { return spent <= json::max_bytes; }
  // Also for what the arena has taken meanwhile. Its allocator must not throw, because libprotobuf is not safe for exceptions.
  static void spend(std::size_t bytes = 0) {
    spent += bytes;
    if (!has_room()) json::exceed("the message would take more than 256 MB of memory");
  }

 private:
  static pb::ArenaOptions options() {
    spent = 0;
    pb::ArenaOptions options;
    options.start_block_size = 1000;
    options.block_alloc = [](std::size_t size) {
      spent += size;
      return ::operator new(size);
    };
    options.block_dealloc = [](void* block, std::size_t /*size*/) { ::operator delete(block); };
    return options;
  }

  // The allocator of an arena is a plain function, so the count cannot be a member.
  static inline thread_local std::size_t spent = 0;
  Types& types_;
  pb::Arena arena_;
};

}  // namespace outbox::protobuf
