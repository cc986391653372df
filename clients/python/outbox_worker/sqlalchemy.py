"""Gives the handlers a Session of SQLAlchemy: Worker(…, transaction=in_session(sessions))."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from sqlalchemy import Connection
from sqlalchemy.orm import Session

from .connections import watch
from .transaction import Execute, Transaction


def in_session(sessions: Callable[..., Session]) -> Transaction:
    """`sessions` is a sessionmaker whose engine has the driver psycopg.

    A handler's session works in a savepoint, so its commit() and rollback() do not end the transaction of the record.
    """

    @contextmanager
    def transaction() -> Iterator[tuple[Session, Execute]]:
        with ExitStack() as stack:
            bind = stack.enter_context(sessions()).get_bind()
            if isinstance(bind, Connection):  # That of a test, whose transaction stays open.
                connection = bind
                stack.enter_context(connection.begin_nested())
            else:
                connection = stack.enter_context(bind.begin())
            watch(connection.connection.driver_connection)
            session = stack.enter_context(sessions(bind=connection, join_transaction_mode="create_savepoint"))

            def execute(statements: str, parameters: tuple[Any, ...]) -> None:
                if session.is_active:
                    session.flush()  # The handler's changes are written with the role that it has set.
                connection.exec_driver_sql(statements, parameters)

            yield session, execute
            session.commit()

    return transaction
