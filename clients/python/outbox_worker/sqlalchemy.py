"""Gives the handlers a Session of SQLAlchemy: Worker(…, transaction=in_session(sessions))."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from sqlalchemy import Connection
from sqlalchemy.orm import Session

from .connections import watch
from .transaction import Execute, Transaction


def in_session(sessions: Callable[[], Session]) -> Transaction:
    """`sessions` is a sessionmaker or a scoped_session, whose engine has the driver psycopg."""

    @contextmanager
    def transaction() -> Iterator[tuple[Session, Execute]]:
        with ExitStack() as stack:
            session = sessions()
            bind = session.get_bind()
            if isinstance(bind, Connection):  # That of a test, whose transaction stays open.
                connection = stack.enter_context(bind.begin_nested()).connection
            else:
                connection = stack.enter_context(bind.begin())
            watch(connection.connection.driver_connection)
            stack.enter_context(_joined(session, connection))

            def execute(statements: str, parameters: tuple[Any, ...]) -> None:
                if session.is_active:
                    session.flush()  # The handler's changes are written with the role that it has set.
                connection.exec_driver_sql(statements, parameters)

            yield session, execute
            session.commit()

    return transaction


@contextmanager
def _joined(session: Any, connection: Connection) -> Iterator[None]:
    """The session works in a savepoint of the connection, so its commit() and rollback() do not end the record's transaction.

    To set its `bind` would not do: the option `binds` and a subclass such as that of Flask-SQLAlchemy choose the engine themselves.
    """
    choose, mode = session.get_bind, session.join_transaction_mode

    def get_bind(*arguments: Any, **options: Any) -> Any:
        chosen = choose(*arguments, **options)
        return connection if chosen.engine is connection.engine else chosen

    session.get_bind, session.join_transaction_mode = get_bind, "create_savepoint"
    try:
        with session:
            yield
    finally:  # A scoped_session returns the same one again.
        session.get_bind, session.join_transaction_mode = choose, mode
