"""Python client for Dwell, a message broker for delayed, scheduled and recallable messages.

    with dwell.connect() as client:
        client.queue("mails").publish({"to": "ada"}, delay="15m")

`dwell.aio` provides the same API for asyncio.
"""

from dwell import aio
from dwell.aio.queue import Forecast
from dwell.blocking.calendar import Calendar
from dwell.blocking.client import Client, connect
from dwell.blocking.consumer import Consumer
from dwell.blocking.exchange import Exchange
from dwell.blocking.message import Message
from dwell.blocking.outbox import Outbox, OutboxExchange, OutboxQueue
from dwell.blocking.policy import Policy
from dwell.blocking.queue import Queue
from dwell.blocking.router import Router
from dwell.blocking.schedule import Schedule
from dwell.blocking.transaction import Transaction
from dwell.blocking.user import User
from dwell.blocking.worker import Worker, run, worker
from dwell.calendar_timing import CalendarTiming
from dwell.calendars import CalendarInfo, CalendarPreview, DateEntry, DatePeriod, Opening, WeeklyPeriod
from dwell.dispositions import Reject, Retry, Snooze
from dwell.error_groups import ErrorGroup, ErrorGroups
from dwell.errors import (
    AlreadyExists,
    Displaced,
    DwellError,
    FailedPrecondition,
    InvalidArgument,
    LeaseLost,
    NoReply,
    NotFound,
    OutcomeUnknown,
    PermissionDenied,
    QueueFull,
    ResourceExhausted,
    ServerError,
    Unauthenticated,
    Unavailable,
    UnknownKind,
    Unroutable,
)
from dwell.history import History, HistoryEvent, JobHistory, JobStage, LastFailure
from dwell.jobs import job
from dwell.outcomes import ConflictResult, MessageOutcome, Mutation, Progress, Published
from dwell.outgoing import MessageOptions
from dwell.policies import PolicyInfo
from dwell.rate_limits import RateLimit
from dwell.received import Death, Handle, Received, StoredMessage
from dwell.schedules import Firing, ScheduleInfo, SchedulePreview, cron, dates, every
from dwell.search import SearchResult
from dwell.selection import Filter
from dwell.settings import (
    Backoff,
    DeadLetter,
    FailedSettings,
    HistorySettings,
    PushSettings,
    QueueInfo,
    QueueSettings,
    exponential,
    fixed,
    linear,
)
from dwell.timeline import Timeline, TimelineBucket
from dwell.users import UserInfo

__all__ = [
    "AlreadyExists",
    "Backoff",
    "Calendar",
    "CalendarInfo",
    "CalendarPreview",
    "CalendarTiming",
    "Client",
    "ConflictResult",
    "Consumer",
    "DateEntry",
    "DatePeriod",
    "DeadLetter",
    "Death",
    "Displaced",
    "DwellError",
    "ErrorGroup",
    "ErrorGroups",
    "Exchange",
    "FailedPrecondition",
    "FailedSettings",
    "Filter",
    "Firing",
    "Forecast",
    "Handle",
    "History",
    "HistoryEvent",
    "HistorySettings",
    "InvalidArgument",
    "JobHistory",
    "JobStage",
    "LastFailure",
    "LeaseLost",
    "Message",
    "MessageOptions",
    "MessageOutcome",
    "Mutation",
    "NoReply",
    "NotFound",
    "Opening",
    "Outbox",
    "OutboxExchange",
    "OutboxQueue",
    "OutcomeUnknown",
    "PermissionDenied",
    "Policy",
    "PolicyInfo",
    "Progress",
    "Published",
    "PushSettings",
    "Queue",
    "QueueFull",
    "QueueInfo",
    "QueueSettings",
    "RateLimit",
    "Received",
    "Reject",
    "ResourceExhausted",
    "Retry",
    "Router",
    "Schedule",
    "ScheduleInfo",
    "SchedulePreview",
    "SearchResult",
    "ServerError",
    "Snooze",
    "StoredMessage",
    "Timeline",
    "TimelineBucket",
    "Transaction",
    "Unauthenticated",
    "Unavailable",
    "UnknownKind",
    "Unroutable",
    "User",
    "UserInfo",
    "WeeklyPeriod",
    "Worker",
    "aio",
    "connect",
    "cron",
    "dates",
    "every",
    "exponential",
    "fixed",
    "job",
    "linear",
    "run",
    "worker",
]
