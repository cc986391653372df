// Gives key and payload of a message the encoding that the schemas of its topic ask for. Server code.
#include "write/enqueue/message.hpp"
#include "write/enqueue/record_format.hpp"

namespace outbox::enqueue {

namespace {

struct Misfit {
  schema::Part part = schema::Part::key;
  schema::Encoded failed{};
};

// After a misfit the message is as it was.
Misfit encode_parts(Message* message, Forms forms) {
  const Field all = with_constant_headers(*message);  // A header may choose the schema.
  const Datum headers = all.null ? 0 : all.value;
  const auto encode = [message, headers](schema::Part part, Field field, schema::Form form) {
    return field.null ? schema::Encoded{} : schema::encode(topic_of(*message), part, field.value, form, headers);
  };
  const schema::Encoded key = encode(schema::Part::key, message->key, forms.key);
  if (key.misfit) return {schema::Part::key, key};
  const schema::Encoded payload = encode(schema::Part::value, message->payload, forms.payload);
  if (payload.misfit) return {schema::Part::value, payload};
  release_headers(all, *message);
  message->key.value = key.bytes;
  message->payload.value = payload.bytes;
  return {};
}

// outbox._encode(), for a resend. The constant headers that the message will get in the log must choose its schema too.
Datum encode_sql(PG_FUNCTION_ARGS) {
  const Message message{PG_GETARG_DATUM(0), {}, {}, argument(fcinfo, 3)};
  const schema::Part part = pg::view_of(PG_GETARG_DATUM(1)) == "key" ? schema::Part::key : schema::Part::value;
  const Field all = with_constant_headers(message);
  const schema::Encoded encoded =
      schema::encode(topic_of(message), part, PG_GETARG_DATUM(2), schema::Form::unknown, all.null ? 0 : all.value);
  if (encoded.misfit) schema::refuse_misfit(topic_of(message), part, encoded);
  return encoded.bytes;
}

}  // namespace

bool has_schemas(const Message& message) {
  return schema::of_topic(topic_of(message), schema::Part::value) &&
         (message.key.null || schema::of_topic(topic_of(message), schema::Part::key));
}

void apply_schemas(Message* message, Forms forms) {
  const Misfit misfit = encode_parts(message, forms);
  if (misfit.failed.misfit) schema::refuse_misfit(topic_of(*message), misfit.part, misfit.failed);
}

// The reason goes to the writer of a captured table, to alerts and to the server log, so it must quote nothing of the message.
Failed make_publishable(Message* message, Forms forms, bool is_description) {
  if (!is_description && is_reserved(topic_of(*message)))
    return {"The topic is reserved for the descriptions of tables.", invalid_record};
  Message encoded = *message;
  const Misfit misfit = encode_parts(&encoded, forms);
  if (misfit.failed.misfit)
    return {psprintf("The %s does not fit its topic's schema: %s", misfit.part == schema::Part::key ? "key" : "payload",
                     misfit.failed.misfit),
            invalid_record};
  if (const char* reason = why_too_large(encoded)) return {reason, message_too_large};
  *message = encoded;
  return {};
}

}  // namespace outbox::enqueue

OUTBOX_SERVER_FUNCTION(outbox_encode, outbox::enqueue::encode_sql);
