// A dump carries a capture into every copy of its table. These checks keep a copy from feeding the topic of the original. Server code.
#pragma once

#include "table/capture/define/definition.hpp"
#include "write/enqueue/message.hpp"

namespace outbox::capture {

// Whether this database awaits adoption, or has the Kafka server of another one.
bool is_copy(const Definition& definition);

// Whether logical replication or a restore writes this row into a database that awaits adoption. The original has published such rows,
// and outbox.adopt() would publish their whole history again.
bool is_published_by_original(const Definition& definition);

// An error if the message would return a record of another database to its topic and key: it would overwrite the original's newer rows,
// and come back for ever. A database may react to its own changes.
void refuse_loop(const Definition& definition, const enqueue::Message& message);

}  // namespace outbox::capture
