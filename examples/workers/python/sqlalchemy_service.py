"""service.py with SQLAlchemy."""

import os

from outbox_worker import Record, Worker
from outbox_worker.sqlalchemy import in_session
from sqlalchemy import BigInteger, create_engine, func, select
from sqlalchemy.dialects.postgresql import insert
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, sessionmaker

# The pool has a connection for each handler. A PgBouncer before 1.21 has no prepared statements.
url = os.environ["DATABASE_URL"].replace("postgresql:", "postgresql+psycopg:", 1)
sessions = sessionmaker(create_engine(url, pool_size=8, client_encoding="utf8", connect_args={"prepare_threshold": None}))


class Base(DeclarativeBase):
    pass


class Balance(Base):
    __tablename__ = "balances"
    account: Mapped[str] = mapped_column(primary_key=True)
    balance: Mapped[int] = mapped_column(BigInteger)


def add(session: Session, account: str, amount: int) -> None:
    session.execute(insert(Balance).values(account=account, balance=0).on_conflict_do_nothing())
    session.get_one(Balance, account, with_for_update=True).balance += amount
    session.execute(select(func.outbox.enqueue("receipts", str(amount), account)))


def deposit(session: Session, record: Record) -> None:
    add(session, record.key, int(record.payload))


def refund(session: Session, record: Record) -> None:
    add(session, record.key, -int(record.payload))


worker = Worker("billing", {"deposits": deposit, "refunds": refund}, transaction=in_session(sessions))

if __name__ == "__main__":
    worker.run(os.environ["DATABASE_URL"])
