"""What a project has in settings.py and models.py, so that django_service.py runs without one."""

import os

import django
from django.conf import settings
from django.db import models
from psycopg.conninfo import conninfo_to_dict

options = conninfo_to_dict(os.environ["DATABASE_URL"])
database = {
    "ENGINE": "django.db.backends.postgresql",
    "NAME": options.pop("dbname"),
    "OPTIONS": options,
    "CONN_MAX_AGE": None,
    "CONN_HEALTH_CHECKS": True,
}
settings.configure(DATABASES={"default": database})
django.setup()


class Balance(models.Model):
    account = models.TextField(primary_key=True)
    balance = models.BigIntegerField(default=0)

    class Meta:
        app_label = "billing"
        db_table = "balances"
