"""Runs a handler for each record of a consumer's inboxes. The handler's transaction also completes the record, so it takes effect once."""

from .record import DoNotRetry, Record
from .transaction import Execute, Transaction, TransactionEnded
from .worker import Worker

__all__ = ["DoNotRetry", "Execute", "Record", "Transaction", "TransactionEnded", "Worker"]
