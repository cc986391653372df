"""Which message of a Protobuf file set_schema takes when none is named."""

# The fixtures of test_schemas are imported, and then named as arguments.
# ruff: noqa: F811

import pytest

from write.test_schemas import refused, shared_shop, shop  # noqa: F401

pytestmark = [pytest.mark.long, pytest.mark.libraries]  # the first run builds the registry


def bind(shop, messages, type_=None, message=None):
    """Sets a file with these messages. Returns the name of the one that a payload then becomes, and the number of warnings."""
    file = 'syntax = "proto3"; package shop; ' + " ".join(f"message {name} {{ int32 n = 1; }}" for name in messages.split())
    notices = []
    with shop.cluster.connect(shop.dbname) as session:
        session.add_notice_handler(lambda notice: notices.append(notice.severity_nonlocalized))
        session.execute("SELECT outbox.set_schema(%s, %s, type => %s, message => %s)", [shop.topic, file, type_, message])
    query = "SELECT outbox.schema_name(outbox._encode(%s, 'value', '{}', jsonb_build_object('type', %s::text)))"
    return shop.value(query, [shop.topic, type_]), notices.count("WARNING")


def test_a_type_takes_the_message_of_its_name_or_else_the_first_with_a_warning(shop):
    assert bind(shop, "Meta Paid", "Paid") == ("shop.Paid", 0)
    assert shop.schemas("subject, message") == [(f"{shop.topic}-shop.Paid", "shop.Paid")]
    assert bind(shop, "Meta Sent", "shop.Sent") == ("shop.Sent", 0)
    assert bind(shop, "Meta Placed", "order placed") == ("shop.Meta", 1)
    assert bind(shop, "Lost", "lost") == ("shop.Lost", 0)


def test_a_type_keeps_its_message_in_a_newer_file(shop):
    assert bind(shop, "Meta Paid", "Meta", "shop.Paid") == bind(shop, "Meta Paid New", "Meta") == ("shop.Paid", 0)
    assert "shop.Paid" in refused("22023", bind, shop, "Meta New", "Meta").message_detail
    assert bind(shop, "Lost", "lost") == bind(shop, "Meta Lost", "lost") == ("shop.Lost", 0)
    shop.sql("""SELECT outbox.set_schema(%s, '"long"', type => 'lost')""", [shop.topic])


def test_without_a_type_the_first_message_is_taken_and_a_warning_tells_of_a_named_one(shop):
    assert bind(shop, "Meta Paid") == ("shop.Meta", 0)
    assert bind(shop, "Meta Paid", message="shop.Paid") == ("shop.Paid", 0)
    assert bind(shop, "Meta Paid") == ("shop.Meta", 1)
