"""A decimal of Kafka Connect whose bytes are written in hexadecimal digits."""

from .test_mirror import copy, server, with_schema  # noqa: F401 (fixtures)

# ruff: noqa: F811 (the imported fixtures are arguments)


def test_a_decimal_with_wrong_hexadecimal_digits_is_a_dead_record_and_no_other_number(copy):
    copy.mirror("id int PRIMARY KEY, price numeric(9, 2)")
    decimal = {"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}}
    prices = [r"\xfF06", r"\x0g", r"\x012"]
    copy.send(*(with_schema({"price": decimal}, {"id": number, "price": price}) for number, price in enumerate(prices)))
    assert copy.rows("id, price::text") == [(0, "-2.50")]
    assert ["not in hexadecimal digits" in reason for reason in copy.dead()] == [True, True]
