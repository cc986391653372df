import os

from django.db import migrations

# Wagtail's view restrictions have a column "password" too. Without exclude_future their tables would be left out.
FOLLOW = """
SELECT * FROM outbox.capture_schema('public', exclude => '{auth_user.password}', exclude_future => '{*.password}',
                                    topic_prefix => %s, follow => true)
"""


class Migration(migrations.Migration):
    dependencies = (("auth", "0012_alter_user_first_name_max_length"), ("sessions", "0001_initial"))
    run_before = (("wagtailcore", "0001_initial"),)
    operations = (migrations.RunSQL([(FOLLOW, [os.environ["TOPIC_PREFIX"] or None])]),)
