"""Alembic's."""

from alembic import context
from models import Base, engine

target_metadata = Base.metadata
with engine.begin() as connection:
    # snippet: testing.md#alembic
    context.run_migrations()
