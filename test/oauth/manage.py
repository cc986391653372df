"""The login service of test/e2e/harness/oauth.py. PGHOST and PGPORT name its server."""

from django.conf import settings
from django.core.management import execute_from_command_line

settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "login", "USER": "app"}},
    INSTALLED_APPS=["oauth2_provider", "django.contrib.auth", "django.contrib.contenttypes"],
    SECRET_KEY="for tests",
)
execute_from_command_line()
