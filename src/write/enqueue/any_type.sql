-- outbox.enqueue() for the calls that fit none of the variants in enqueue.sql: a row as payload, a number as key, headers as json.

-- The topic is text under a name of ours. PostgreSQL prefers text to it, so a variant of enqueue.sql wins wherever one fits, also
-- through an implicit cast that a user has made.
CREATE TYPE outbox._topic_name;
CREATE FUNCTION outbox._topic_name_in(cstring) RETURNS outbox._topic_name LANGUAGE internal IMMUTABLE STRICT PARALLEL SAFE AS 'textin';
CREATE FUNCTION outbox._topic_name_out(outbox._topic_name) RETURNS cstring LANGUAGE internal IMMUTABLE STRICT PARALLEL SAFE AS 'textout';
CREATE FUNCTION outbox._topic_name_recv(internal) RETURNS outbox._topic_name LANGUAGE internal STABLE STRICT PARALLEL SAFE AS 'textrecv';
CREATE TYPE outbox._topic_name (
  INPUT = outbox._topic_name_in, OUTPUT = outbox._topic_name_out, RECEIVE = outbox._topic_name_recv, LIKE = text, CATEGORY = 'S');
COMMENT ON TYPE outbox._topic_name IS 'name of a topic, given as text, varchar or name';
COMMENT ON FUNCTION outbox._topic_name_in(cstring) IS 'reads a topic as text does';
COMMENT ON FUNCTION outbox._topic_name_recv(internal) IS 'reads a topic in binary format as text does';
COMMENT ON FUNCTION outbox._topic_name_out(outbox._topic_name) IS 'writes a topic as text does';

CREATE CAST (text AS outbox._topic_name) WITHOUT FUNCTION AS IMPLICIT;
CREATE CAST (varchar AS outbox._topic_name) WITHOUT FUNCTION AS IMPLICIT;
CREATE CAST (name AS outbox._topic_name) WITH INOUT AS IMPLICIT;
COMMENT ON CAST (text AS outbox._topic_name) IS 'lets outbox.enqueue() take a topic as text';
COMMENT ON CAST (varchar AS outbox._topic_name) IS 'lets outbox.enqueue() take a topic as varchar';
COMMENT ON CAST (name AS outbox._topic_name) IS 'lets outbox.enqueue() take a topic as name, such as TG_TABLE_NAME';

-- Headers are jsonb under a name of ours, to which json and text can be cast implicitly. With a variant of enqueue for each of
-- these types, a literal would fit several.
CREATE TYPE outbox._headers;
CREATE FUNCTION outbox._headers_in(cstring) RETURNS outbox._headers LANGUAGE internal IMMUTABLE STRICT PARALLEL SAFE AS 'jsonb_in';
CREATE FUNCTION outbox._headers_out(outbox._headers) RETURNS cstring LANGUAGE internal IMMUTABLE STRICT PARALLEL SAFE AS 'jsonb_out';
CREATE FUNCTION outbox._headers_recv(internal) RETURNS outbox._headers LANGUAGE internal IMMUTABLE STRICT PARALLEL SAFE AS 'jsonb_recv';
CREATE TYPE outbox._headers (INPUT = outbox._headers_in, OUTPUT = outbox._headers_out, RECEIVE = outbox._headers_recv, LIKE = jsonb);
COMMENT ON TYPE outbox._headers IS 'headers of a message, given as jsonb, json or text';
COMMENT ON FUNCTION outbox._headers_in(cstring) IS 'reads headers as jsonb does';
COMMENT ON FUNCTION outbox._headers_recv(internal) IS 'reads headers in binary format as jsonb does';
COMMENT ON FUNCTION outbox._headers_out(outbox._headers) IS 'writes headers as jsonb does';

CREATE CAST (jsonb AS outbox._headers) WITHOUT FUNCTION AS IMPLICIT;
CREATE CAST (json AS outbox._headers) WITH INOUT AS IMPLICIT;
CREATE CAST (text AS outbox._headers) WITH INOUT AS IMPLICIT;
CREATE CAST (varchar AS outbox._headers) WITH INOUT AS IMPLICIT;
COMMENT ON CAST (jsonb AS outbox._headers) IS 'lets outbox.enqueue() take headers as jsonb';
COMMENT ON CAST (json AS outbox._headers) IS 'lets outbox.enqueue() take headers as json';
COMMENT ON CAST (text AS outbox._headers) IS 'lets outbox.enqueue() take headers as text';
COMMENT ON CAST (varchar AS outbox._headers) IS 'lets outbox.enqueue() take headers as varchar';

-- Drivers such as psycopg send numbers with a type and strings without one. "any" refuses a parameter without a type; anycompatible
-- makes it text, but two such arguments would have to be of one type. So a key without a type has a variant of its own.
CREATE FUNCTION outbox.enqueue(topic outbox._topic_name, payload anycompatible, key text DEFAULT NULL, headers outbox._headers DEFAULT NULL,
                               publish_at timestamptz DEFAULT NULL, dedup_key text DEFAULT NULL) RETURNS uuid
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'outbox_enqueue_any';
CREATE FUNCTION outbox.enqueue(topic outbox._topic_name, payload anycompatible, key "any", headers outbox._headers DEFAULT NULL,
                               publish_at timestamptz DEFAULT NULL, dedup_key text DEFAULT NULL) RETURNS uuid
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'outbox_enqueue_any';
COMMENT ON FUNCTION outbox.enqueue(outbox._topic_name, anycompatible, text, outbox._headers, timestamptz, text) IS
  'enqueues a message for a Kafka topic in the current transaction and returns its id; a row is published as its JSON, bytea byte for byte, all else as its text';
COMMENT ON FUNCTION outbox.enqueue(outbox._topic_name, anycompatible, "any", outbox._headers, timestamptz, text) IS
  'enqueues a message for a Kafka topic in the current transaction and returns its id; a key of type bytea is published byte for byte, any other as its text';
