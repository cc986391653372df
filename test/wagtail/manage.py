"""The Wagtail site of test/e2e/harness/wagtail.py. PGHOST and PGPORT name its server."""

import os

from django.core.management import execute_from_command_line

os.environ["DJANGO_SETTINGS_MODULE"] = "website.settings"
execute_from_command_line()
