"""service.py with SQLAlchemy."""

import os
from collections.abc import Iterator
from contextlib import contextmanager

from sqlalchemy import BigInteger, create_engine
from sqlalchemy.dialects.postgresql import insert
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, sessionmaker
from worker import Execute, Record, Worker

# The pool has a connection for each handler. A PgBouncer before 1.21 has no prepared statements.
url = os.environ["DATABASE_URL"].replace("postgresql:", "postgresql+psycopg:", 1)
sessions = sessionmaker(create_engine(url, pool_size=8, connect_args={"prepare_threshold": None}))


class Base(DeclarativeBase):
    pass


class Balance(Base):
    __tablename__ = "balances"
    account: Mapped[str] = mapped_column(primary_key=True)
    balance: Mapped[int] = mapped_column(BigInteger)


@contextmanager
def in_session() -> Iterator[tuple[Session, Execute]]:
    with sessions.begin() as session:
        yield session, session.connection().exec_driver_sql


def add(session: Session, account: str, amount: int) -> None:
    session.execute(insert(Balance).values(account=account, balance=0).on_conflict_do_nothing())
    session.get_one(Balance, account, with_for_update=True).balance += amount


def deposit(session: Session, record: Record) -> None:
    add(session, record.key, int(record.payload))


def refund(session: Session, record: Record) -> None:
    add(session, record.key, -int(record.payload))


worker = Worker("billing", {"deposits": deposit, "refunds": refund}, transaction=in_session)

if __name__ == "__main__":
    worker.run(os.environ["DATABASE_URL"])
