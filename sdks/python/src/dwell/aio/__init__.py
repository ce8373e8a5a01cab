"""The asyncio client. It has the same API as `dwell`, except that calls to the cluster must be awaited."""

from dwell.aio.calendar import Calendar
from dwell.aio.client import Client, connect
from dwell.aio.consumer import Consumer
from dwell.aio.exchange import Exchange
from dwell.aio.message import Message
from dwell.aio.outbox import Outbox, OutboxExchange, OutboxQueue
from dwell.aio.policy import Policy
from dwell.aio.queue import Queue
from dwell.aio.router import Router
from dwell.aio.runner import run
from dwell.aio.schedule import Schedule
from dwell.aio.transaction import Transaction
from dwell.aio.user import User
from dwell.aio.worker import Worker, worker

__all__ = [
    "Calendar",
    "Client",
    "Consumer",
    "Exchange",
    "Message",
    "Outbox",
    "OutboxExchange",
    "OutboxQueue",
    "Policy",
    "Queue",
    "Router",
    "Schedule",
    "Transaction",
    "User",
    "Worker",
    "connect",
    "run",
    "worker",
]
