-- outbox.enqueue() for a payload without a type and a key whose type a user has given an implicit cast to bytea. Both
-- are taken as bytea. The variant for a key of any type fits such a call just as well, and PostgreSQL breaks the tie
-- only in favour of a payload of the string category. So this variant takes bytea under a name of that category. Its
-- key is a domain, which loses against bytea itself: no other call comes here.

CREATE TYPE outbox._bytes;
CREATE FUNCTION outbox._bytes_in(cstring) RETURNS outbox._bytes LANGUAGE internal IMMUTABLE STRICT PARALLEL SAFE AS 'byteain';
CREATE FUNCTION outbox._bytes_out(outbox._bytes) RETURNS cstring LANGUAGE internal IMMUTABLE STRICT PARALLEL SAFE AS 'byteaout';
CREATE FUNCTION outbox._bytes_recv(internal) RETURNS outbox._bytes LANGUAGE internal IMMUTABLE STRICT PARALLEL SAFE AS 'bytearecv';
CREATE TYPE outbox._bytes (
  INPUT = outbox._bytes_in, OUTPUT = outbox._bytes_out, RECEIVE = outbox._bytes_recv, LIKE = bytea, CATEGORY = 'S');
COMMENT ON TYPE outbox._bytes IS 'payload without a type that is read as bytea';
COMMENT ON FUNCTION outbox._bytes_in(cstring) IS 'reads a payload as bytea does';
COMMENT ON FUNCTION outbox._bytes_recv(internal) IS 'reads a payload in binary format as bytea does';
COMMENT ON FUNCTION outbox._bytes_out(outbox._bytes) IS 'writes a payload as bytea does';

CREATE DOMAIN outbox._cast_key AS bytea;
COMMENT ON DOMAIN outbox._cast_key IS 'key of a type that has an implicit cast to bytea';

CREATE FUNCTION outbox.enqueue(topic text, payload outbox._bytes, key outbox._cast_key, headers jsonb DEFAULT NULL,
                               publish_at timestamptz DEFAULT NULL, dedup_key text DEFAULT NULL) RETURNS uuid
LANGUAGE c VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'outbox_enqueue_bytea_key';
COMMENT ON FUNCTION outbox.enqueue(text, outbox._bytes, outbox._cast_key, jsonb, timestamptz, text) IS
  'the same as the variant for a payload and a key of type bytea, for a key that is cast to bytea implicitly';
