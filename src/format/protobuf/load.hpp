// Gets the text of a .proto file and those of its imports, and builds their descriptors.
#pragma once

#include <span>

#include "format/protobuf/library.hpp"

namespace outbox::protobuf {

// `imports`: as for Schema. The result belongs to `pool`. Throws Error.
const pb::FileDescriptor* load_file(pb::DescriptorPool& pool, std::string_view text,
                                    std::span<const std::string_view> imports);

[[noreturn]] inline void refuse_schema(const std::string& why) { throw Error(Error::Kind::bad_schema, why); }

}  // namespace outbox::protobuf
