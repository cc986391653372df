"""The site's own tests. They commit rows whose keys production also has, and Django truncates all tables after each."""

import time

from django.contrib.auth.models import User
from django.db import connection
from django.test import TransactionTestCase
from wagtail.models import Page


def count_messages(condition):
    with connection.cursor() as cursor:
        cursor.execute(f"SELECT count(*) FROM outbox.messages WHERE topic = 'public.auth_user' AND {condition}")
        return cursor.fetchone()[0]


class Writes(TransactionTestCase):
    def test_users_and_pages_are_written(self):
        for n in range(5):
            User.objects.create(username=f"tester {n}")
        Page.objects.update(title="Changed by a test")
        assert count_messages("true") >= 5, "the test database captures its tables"

    @classmethod
    def tearDownClass(cls):
        """A database that is dropped before its worker has looked at the messages would prove nothing."""
        deadline = time.monotonic() + 60
        while count_messages("state = 'pending'"):
            assert time.monotonic() < deadline, "the worker has neither published nor parked the messages"
            time.sleep(0.1)
        super().tearDownClass()
