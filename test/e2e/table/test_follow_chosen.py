"""A copy takes the chosen tables of several originals, each into a schema of its own."""

import psycopg
import pytest
from harness.followed import like_t
from harness.followed_at_source import also_at_a_source


def mirrors(side, schema):
    return {name.partition(".")[2] for (name,) in side.rows(f"SELECT name FROM outbox.subscriptions WHERE name ~ '^{schema}[.]'")}


@pytest.mark.release
def test_two_schemas_of_one_name_go_into_one_database_and_include_chooses_their_tables(follow):
    pair = follow(like_t("orders", "order_secrets", "users"))
    copy, prefix = pair.copy, f"{pair.prefix}billing."
    billing = pair.make_original("billing", f"{like_t('orders')}; DELETE FROM orders WHERE id > 1")
    billing.run(pair.follow.replace(pair.prefix, prefix))
    copy.wait(lambda: mirrors(copy, "public"))
    with pytest.raises(psycopg.errors.DuplicateObject, match="has a copy in schema public"):
        copy.run(f"""SELECT outbox.mirror_schema('public', follow => false);
                     SELECT outbox.mirror_schema('shop', NULL, '{pair.prefix}', from_schema => 'public', follow => true)""")
    copy.run(f"""SELECT outbox.unmirror_schema('public');
                 SELECT outbox.mirror_schema('billing', from_schema => 'public', topic_prefix => '{prefix}', follow => true);
                 SELECT outbox.mirror_schema('shop', '{{public.order_secrets}}', '{pair.prefix}', from_schema => 'public',
                                             include => '{{public.orders, order_*, typo}}', follow => true)""")
    pair.original.run(like_t("order_lines", "sessions"))
    assert copy.has_copied(billing) and copy.has_copied(pair.original)
    assert mirrors(copy, "shop") == {"orders", "order_lines"}
    assert [len(copy.content(name)) for name in ("shop.orders", "shop.order_lines", "billing.orders")] == [20, 20, 1]
    assert copy.left_out().items() >= {"users": "It is not in include.", "typo": "This entry of include matches no table."}.items()

    pair.original.run("ALTER TABLE orders RENAME TO purchases; DELETE FROM purchases WHERE id = 1")
    assert copy.has_copied(pair.original) and len(copy.content("shop.purchases")) == 19

    said = copy.notices("SELECT outbox.mirror_schema('shop', include => '{purchases, Users}')")
    assert "'Users' of include matches no table" in said and "their mirrors end: shop.order_lines: They keep their rows" in said
    copy.wait(lambda: mirrors(copy, "shop") == {"purchases"})
    pair.original.run("DELETE FROM order_lines WHERE id > 5")
    copy.run("SELECT outbox.mirror_schema('shop', follow => false); SELECT outbox.mirror_schema('shop', follow => true)")
    token = pair.original.mark()
    assert copy.has_copied(token) and len(copy.content("shop.order_lines")) == 20

    copy.run("SELECT outbox.mirror_schema('shop', include => '{*}')")
    assert copy.has_copied(token)
    assert mirrors(copy, "shop") == {"purchases", "order_lines", "users", "sessions"} and len(copy.content("shop.order_lines")) == 5
    with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match='is a copy of schema "public"'):
        copy.run("SELECT outbox.mirror_schema('shop', from_schema => 'other')")

    copy.run(f"SELECT outbox.mirror_schema('lost', from_schema => 'pubic', topic_prefix => '{prefix}', follow => true)")
    copy.wait_problem("from_schema and topic_prefix are its schema and its prefix")


@pytest.mark.release
@also_at_a_source()
def test_an_original_publishes_only_the_included_tables_now_and_later(follow):
    pair = follow(like_t("a1", "b1"), ", include => '{a*}'")
    pair.deploy(like_t("a2", "b2"), "a1", "a2")
    assert "public.b" not in pair.all_bytes()
    assert "a1 has left include" in pair.original.notices("SELECT outbox.capture_schema('public', include => '{a2}')")
    pair.original.run("DELETE FROM a1 WHERE id > 3")
    assert pair.copy.has_copied(pair.original) and len(pair.copy.content("a1")) == 20
    pair.deploy("SELECT outbox.capture_schema('public', include => '{*}')", "a1", "a2", "b1", "b2")
