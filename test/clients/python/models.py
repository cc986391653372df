import uuid

from sqlalchemy import BigInteger, FetchedValue, Text, create_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

engine = create_engine("postgresql+psycopg://")


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(BigInteger, primary_key=True)
    status: Mapped[str] = mapped_column(Text)


class OutboxMessage(Base):
    __tablename__ = "messages"
    __table_args__ = {"schema": "outbox"}
    message_id: Mapped[uuid.UUID] = mapped_column(primary_key=True, server_default=FetchedValue())
    topic: Mapped[str]
