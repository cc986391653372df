"""Fails with what autogenerate would change."""

from alembic import command, config

settings = config.Config()
settings.set_main_option("script_location", ".")
command.check(settings)
