import os

import django
from django.conf import settings
from django.db import models

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}})
django.setup()


class Balance(models.Model):
    account = models.TextField(primary_key=True)
    balance = models.BigIntegerField()

    class Meta:
        app_label = "billing"
        db_table = "balances"


# snippet: inbox.md#django
