// What the requests of webhooks need, and SQL lacks: an HMAC, which only pgcrypto would offer, and percent-encoding.
#include "base/kafka/login/text.hpp"
#include "base/pg/error.hpp"

namespace outbox::alert {

namespace {

// Server code.
Datum hmac_sha256(PG_FUNCTION_ARGS) {
  bytea* key = PG_GETARG_BYTEA_PP(0);
  bytea* data = PG_GETARG_BYTEA_PP(1);
  uint8 digest[PG_SHA256_DIGEST_LENGTH];
  pg_hmac_ctx* context = pg_hmac_create(PG_SHA256);
  if (!context || pg_hmac_init(context, reinterpret_cast<const uint8*>(VARDATA_ANY(key)), VARSIZE_ANY_EXHDR(key)) < 0 ||
      pg_hmac_update(context, reinterpret_cast<const uint8*>(VARDATA_ANY(data)), VARSIZE_ANY_EXHDR(data)) < 0 ||
      pg_hmac_final(context, digest, sizeof digest) < 0)
    elog(ERROR, "could not compute an HMAC");
  pg_hmac_free(context);
  PG_RETURN_BYTEA_P(cstring_to_text_with_len(reinterpret_cast<const char*>(digest), sizeof digest));
}

// The bytes of a database in SQL_ASCII have no known encoding, so they are taken as they are.
Datum url_encoded(PG_FUNCTION_ARGS) {
  const std::string encoded = kafka::percent_encoded(pg::call([fcinfo] {
    char* part = text_to_cstring(PG_GETARG_TEXT_PP(0));
    return GetDatabaseEncoding() == PG_SQL_ASCII ? part
                                                 : pg_server_to_any(part, static_cast<int>(strlen(part)), PG_UTF8);
  }));
  return pg::call([&encoded] { return CStringGetTextDatum(encoded.c_str()); });
}

}  // namespace
}  // namespace outbox::alert

OUTBOX_SERVER_FUNCTION(outbox_hmac_sha256, outbox::alert::hmac_sha256);
OUTBOX_FUNCTION(outbox_url_encoded, outbox::alert::url_encoded);
