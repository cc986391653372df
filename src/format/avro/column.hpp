// Writes the JSON of a column as a type that does not take it as it is: as text, or in an encoding of Debezium's.
#pragma once

#include "format/avro/types.hpp"

namespace outbox::avro {

// False: nothing converts this value to this type. The caller drops what was appended then.
bool put_converted(const Type& type, const Value& value, std::string& to);
// For a field that Debezium's schemas demand and the envelope of the format 'debezium' lacks. Null for any other field.
const Value* missing_value(const Type& record, const Field& field);

}  // namespace outbox::avro
