import django
from django.conf import settings
from django.db import models

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "shop"}})
django.setup()


class Order(models.Model):
    id = models.BigIntegerField(primary_key=True)
    status = models.TextField()

    class Meta:
        app_label = "shop"
        db_table = "orders"


# snippet: clients.md#django
