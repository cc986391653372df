-- How the entries of exclude and exclude_future are read.
BEGIN;
CREATE EXTENSION outbox;
SELECT no_plan();

CREATE FUNCTION pg_temp.match(entry text, table_name name, column_name name DEFAULT NULL) RETURNS boolean
LANGUAGE sql AS $$ SELECT is_exact FROM outbox._matching_entries('public', ARRAY[entry], table_name, column_name) $$;

SELECT is(pg_temp.match(entry, 'users', 'api_key'), true, entry || ' names the column')
FROM unnest(ARRAY['users.api_key', 'public.users.api_key', '"users"."api_key"', '*.api_*']) AS entry;
SELECT is(pg_temp.match(entry, 'users', 'api_key'), false, entry || ' nearly names the column')
FROM unnest(ARRAY['users.apiKey', 'USERS.API_KEY', 'users.apikey', 'api_key', '''users.api_key''', '`users`.`api_key`',
                  '[users].[api_key]', '%.api_key', 'users.api%', 'users . api_key', 'users api_key', 'users(api_key)',
                  'users:api_key', 'users::api_key', 'users/api_key', 'users->api_key', 'User#apiKey', 'user.api_keys',
                  'shop.public.users.api_key', '*.*.api_key', '^users\.api_key$', 'cards;users.api_key', '*key*']) AS entry;
SELECT is(pg_temp.match(entry, 'users', 'api_key'), NULL, entry || ' does not name the column')
FROM unnest(ARRAY['users', 'orders.api_key', 'users.key', 'public.api_key', '_*', '', NULL]) AS entry;

SELECT is(pg_temp.match(entry, 'policies'), true, entry || ' names the table')
FROM unnest(ARRAY['policies', 'public.policies', '"public"."policies"', 'pol*']) AS entry;
SELECT is(pg_temp.match(entry, 'policies'), false, entry || ' nearly names the table')
FROM unnest(ARRAY['Policy', 'policies.*', 'PUBLIC.policies', 'shop.public.policies', 'pol%', '''policies''']) AS entry;
SELECT is(pg_temp.match(entry, 'policies'), NULL, entry || ' does not name the table')
FROM unnest(ARRAY['policies.text', '*.policies', 'pol_*']) AS entry;
SELECT is(pg_temp.match(repeat('n', 70), repeat('n', 63)::name), false, 'a long name is cut as PostgreSQL cuts it');

CREATE SCHEMA copy CREATE TABLE cards (id integer PRIMARY KEY) CREATE TABLE "Token" (id integer PRIMARY KEY);
SELECT is(outbox.mirror_schema('copy', ARRAY['copy.cards', '"Token"']), 0, 'mirror_schema reads its list in the same way');

SELECT * FROM finish();
ROLLBACK;
