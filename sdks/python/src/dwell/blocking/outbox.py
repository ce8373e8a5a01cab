"""The transactional outbox, for blocking database drivers."""

import inspect
from collections.abc import Callable
from datetime import datetime
from typing import Any, Unpack

from dwell.bodies import Body
from dwell.calendar_timing import CalendarTiming
from dwell.outbox_rows import Placeholder, Row, Table, publish_row, recall_row, reschedule_row
from dwell.outgoing import MessageOptions, outgoing, require_text
from dwell.times import Duration


class Outbox:
    """A writer of outbox rows, which take effect only if the caller's PostgreSQL transaction commits.

    ```python
    with connection.transaction():
        connection.execute("INSERT INTO orders (id) VALUES (7)")
        dwell.Outbox(connection.execute).queue("timeouts").publish(7, id="order-7", delay="30m")
    ```

    `execute` runs a statement in the open transaction. By default, it is called as `execute(sql, (value,))` with `%s` in
    the statement, which suits psycopg, Django's `cursor.execute` and SQLAlchemy's `exec_driver_sql`. With
    `placeholder="$1"`, it is called as `execute(sql, value)`. `schema` is the one that `dwell outbox init` created.

    An outbox does not connect to Dwell. The relay, `dwell outbox`, applies the rows after the commit, so the methods
    return nothing. They raise `InvalidArgument` for a malformed argument, and the driver's error for a row that the table
    refuses, such as one with a `priority` above 255.
    """

    def __init__(
        self, execute: Callable[[Any, Any], object], *, schema: str = "dwell", placeholder: Placeholder = "%s"
    ) -> None:
        self._execute = execute
        self._table = Table(schema, placeholder)

    def queue(self, name: str) -> OutboxQueue:
        """Returns a handle that writes rows for the named queue."""
        return OutboxQueue(self, name)

    def exchange(self, name: str) -> OutboxExchange:
        """Returns a handle that writes rows for the named exchange."""
        return OutboxExchange(self, name)

    def _insert(self, row: Row) -> None:
        result = self._execute(*self._table.insert(row))

        if inspect.isawaitable(result):
            if inspect.iscoroutine(result):
                result.close()
            raise TypeError(f"`execute` returned {result!r}, which must be awaited; use `dwell.aio.Outbox`")


class OutboxQueue:
    """A queue whose operations are written to an outbox. Created by `Outbox.queue`."""

    def __init__(self, outbox: Outbox, name: str) -> None:
        self._outbox = outbox
        self.name = require_text("name", name)

    def publish(self, body: Body, **options: Unpack[MessageOptions]) -> None:
        """Writes a row that publishes a message. See `Queue.publish`. A `delay` counts from this call."""
        self._outbox._insert(publish_row(outgoing("", self.name, body, **options)))

    def recall(self, id: str) -> None:
        """Writes a row that recalls the messages with the given `id`. A job that is already running is not stopped."""
        self._outbox._insert(recall_row(self.name, id))

    def reschedule(
        self,
        id: str,
        *,
        delay: Duration | None = None,
        due_at: datetime | None = None,
        calendar: str | CalendarTiming | None = None,
    ) -> None:
        """Writes a row that reschedules the messages with the given `id`. See `Queue.reschedule`."""
        self._outbox._insert(reschedule_row(self.name, id, delay, due_at, calendar))


class OutboxExchange:
    """An exchange whose messages are written to an outbox. Created by `Outbox.exchange`."""

    def __init__(self, outbox: Outbox, name: str) -> None:
        self._outbox = outbox
        self.name = require_text("name", name)

    def publish(self, body: Body, routing_key: str = "", **options: Unpack[MessageOptions]) -> None:
        """Writes a row that publishes a message, which must match at least one queue. See `Exchange.publish`."""
        self._outbox._insert(publish_row(outgoing(self.name, routing_key, body, **options)))
