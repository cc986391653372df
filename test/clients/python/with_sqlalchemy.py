from models import Order, engine  # noqa: F401

# snippet: clients.md#sqlalchemy
