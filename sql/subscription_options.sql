-- Which call sets which option of a subscription, and what outlasts the next call. A source must print the same.
CREATE EXTENSION outbox;
\set SHOW_CONTEXT never
CREATE VIEW options AS
SELECT name, attempts, backoff::text, backoff_cap::text, batch_size, timeout::text, deduplicate, ordering, inbox_limit, ack_topic,
       consumer_group IS NOT NULL AS reports
FROM outbox._subscription ORDER BY name;
SET intervalstyle = postgres;

-- One call sets all options.
SELECT outbox.subscribe_inbox('s', 'orders', attempts => 3, timeout => '5 s', ordering => 'none', inbox_limit => 7,
                              ack_topic => 'acks', report_offsets => true);
TABLE options;

-- Those for reading and retrying return to their defaults. The others stay.
SELECT outbox.subscribe_inbox('s', 'orders', attempts => NULL, inbox_limit => NULL);
TABLE options;

-- What set_subscription has set outlasts each call that does not name it.
SELECT outbox.set_subscription('s', attempts => 4, backoff => '2 s', backoff_cap => '3 s', batch_size => 5, timeout => '6 s',
                               deduplicate => false);
SELECT outbox.subscribe_inbox('s', 'orders'), outbox.subscribe_inbox('s', 'orders', ack_topic => '', report_offsets => false);
TABLE options;

-- A call that names an option takes it back.
SELECT outbox.subscribe_inbox('s', 'orders', attempts => 20);
SELECT attempts, batch_size FROM options;
SELECT outbox.subscribe_inbox('s', 'orders');
SELECT attempts, batch_size FROM options;

-- A back-off gives way to a cap that set_subscription has set, and the other way round.
SELECT outbox.subscribe_inbox('s', 'orders', backoff => '30 s');
SELECT backoff, backoff_cap FROM options;
SELECT outbox.set_subscription('s', backoff => '2 s'), outbox.subscribe_inbox('s', 'orders', backoff_cap => '1 s');
SELECT backoff, backoff_cap FROM options;
SELECT outbox.set_subscription('s', backoff_cap => '3 s');

-- A call that is refused changes nothing.
SELECT outbox.set_subscription('s', inbox_limit => 8, attempts => 0);
SELECT outbox.set_subscription('s', backoff => '4 s');
SELECT outbox.set_subscription('s', batch_size => 1001);
SELECT outbox.set_subscription('s', timeout => '2 days');
SELECT outbox.set_subscription('t', attempts => 1);
SELECT outbox.subscribe_inbox('s', 'orders', attempts => 2, ordering => 'partition');
SELECT outbox.subscribe_inbox('t', 'orders', inbox_limit => 0);
TABLE options;

-- Another role changes no option.
BEGIN;
CREATE ROLE regress_outbox_other;
DO 'BEGIN PERFORM outbox.grant_subscriber(''regress_outbox_other''); END';
SET LOCAL ROLE regress_outbox_other;
SELECT outbox.set_subscription('s', attempts => 1);
ROLLBACK;

-- A new subscription of the same name begins with the defaults.
SELECT outbox.unsubscribe('s'), outbox.subscribe_inbox('s', 'orders');
TABLE options;
SELECT outbox.unsubscribe('s');

SELECT outbox.expect_ack('orders', 'billing'), outbox.subscribe_outcomes('o', 'orders'), outbox.set_subscription('o', attempts => 2);
SELECT outbox.subscribe_outcomes('o', 'orders', timeout => '5 s');
SELECT outbox.set_subscription('o', deduplicate => true);
TABLE options;
SELECT outbox.unsubscribe('o');

DROP VIEW options;
DROP EXTENSION outbox;
