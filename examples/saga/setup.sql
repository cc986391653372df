-- All that needs a superuser, for one service. Its role and its database are both called :service.
CREATE ROLE :"service" LOGIN;
CREATE DATABASE :"service" OWNER :"service";
\connect :"service"
CREATE EXTENSION outbox;
CREATE SERVER kafka FOREIGN DATA WRAPPER outbox_kafka OPTIONS ("bootstrap.servers" :'bootstrap');

SELECT outbox.grant_producer(:'service');
SELECT outbox.grant_operator(:'service') WHERE :'service' = 'saga_order';
SELECT outbox.grant_subscriber(:'service') WHERE :'service' <> 'saga_order';
