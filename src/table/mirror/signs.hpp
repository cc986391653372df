// Gets the records that a mirror has applied, and stores the signs that its table may differ from the topic (problem.sql). C++ code, as
// the extension's owner.
#pragma once

#include "table/mirror/change.hpp"

namespace outbox::mirror {

// Whether a capture would send the record's key to another partition now. Its later records may then be applied before it.
bool is_in_former_partition(const Input& input, int partitions);

// Lets the reader keep the names of the fields of the newest record, for note_signs().
void ask_for_fields(std::span<Input> inputs);
// The signs in the order and the origin of records.
void note_signs(const Target& target, std::span<const Input> applied, const ChangeReader& reader);
// The columns that have rounded a value.
void note_rounding(const Target& target, const ChangeReader& reader);
// These, and the fields that had no column.
void note_losses(const Target& target, const ChangeReader& reader);

}  // namespace outbox::mirror
