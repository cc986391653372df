"""Adds each deposit (key: the account, value: the amount) to its balance, once. See docs/consumers.md."""

import logging
import os
from contextlib import closing

import psycopg
from confluent_kafka import Consumer, KafkaException, Message

NAME = os.environ["CONSUMER_NAME"]
DEPOSIT = """
    INSERT INTO balances (account, balance) VALUES (%s, %s)
    ON CONFLICT (account) DO UPDATE SET balance = balances.balance + excluded.balance"""


def handle(db: psycopg.Connection, record: Message) -> None:
    message_id = dict(record.headers() or [])["id"].decode()
    with db.transaction():
        [(first,)] = db.execute("SELECT outbox.consume_once(%s, %s)", [NAME, message_id])
        if first:
            db.execute(DEPOSIT, [record.key().decode(), int(record.value())])


def main() -> None:
    config = {
        "bootstrap.servers": os.environ["KAFKA_BROKERS"],
        "group.id": NAME,
        "group.instance.id": os.environ["CONSUMER_INSTANCE"],
        "enable.auto.commit": False,
        "auto.offset.reset": "earliest",
    }
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db, closing(Consumer(config)) as kafka:
        kafka.subscribe([os.environ["KAFKA_TOPIC"]])
        while True:
            record = kafka.poll(1.0)
            if record is None:
                continue
            if record.error():
                raise KafkaException(record.error())
            handle(db, record)
            # Only after the database has committed. If this commit is lost, the record comes again and is left out.
            try:
                kafka.commit(record, asynchronous=False)
            except KafkaException as error:
                logging.warning("offset not committed: %s", error)


if __name__ == "__main__":
    main()
