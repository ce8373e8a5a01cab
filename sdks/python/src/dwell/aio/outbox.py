"""The transactional outbox, for asyncio database drivers."""

from collections.abc import Awaitable, Callable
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
    async with connection.transaction():
        await connection.execute("INSERT INTO orders (id) VALUES (7)")
        await dwell.aio.Outbox(connection.execute).queue("timeouts").publish(7, id="order-7", delay="30m")
    ```

    `execute` runs a statement in the open transaction. By default, it is called as `execute(sql, (value,))` with `%s` in
    the statement, which suits psycopg. With `placeholder="$1"`, it is called as `execute(sql, value)`, which suits
    asyncpg. See `dwell.Outbox` for the rules.
    """

    def __init__(
        self,
        execute: Callable[[Any, Any], Awaitable[object]],
        *,
        schema: str = "dwell",
        placeholder: Placeholder = "%s",
    ) -> None:
        self._execute = execute
        self._table = Table(schema, placeholder)

    def queue(self, name: str) -> OutboxQueue:
        """Returns a handle that writes rows for the named queue."""
        return OutboxQueue(self, name)

    def exchange(self, name: str) -> OutboxExchange:
        """Returns a handle that writes rows for the named exchange."""
        return OutboxExchange(self, name)

    async def _insert(self, row: Row) -> None:
        await self._execute(*self._table.insert(row))


class OutboxQueue:
    """A queue whose operations are written to an outbox. Created by `Outbox.queue`."""

    def __init__(self, outbox: Outbox, name: str) -> None:
        self._outbox = outbox
        self.name = require_text("name", name)

    async def publish(self, body: Body, **options: Unpack[MessageOptions]) -> None:
        """Writes a row that publishes a message. See `Queue.publish`. A `delay` counts from this call."""
        await self._outbox._insert(publish_row(outgoing("", self.name, body, **options)))

    async def recall(self, id: str) -> None:
        """Writes a row that recalls the messages with the given `id`. A job that is already running is not stopped."""
        await self._outbox._insert(recall_row(self.name, id))

    async def reschedule(
        self,
        id: str,
        *,
        delay: Duration | None = None,
        due_at: datetime | None = None,
        calendar: str | CalendarTiming | None = None,
    ) -> None:
        """Writes a row that reschedules the messages with the given `id`. See `Queue.reschedule`."""
        await self._outbox._insert(reschedule_row(self.name, id, delay, due_at, calendar))


class OutboxExchange:
    """An exchange whose messages are written to an outbox. Created by `Outbox.exchange`."""

    def __init__(self, outbox: Outbox, name: str) -> None:
        self._outbox = outbox
        self.name = require_text("name", name)

    async def publish(self, body: Body, routing_key: str = "", **options: Unpack[MessageOptions]) -> None:
        """Writes a row that publishes a message, which must match at least one queue. See `Exchange.publish`."""
        await self._outbox._insert(publish_row(outgoing(self.name, routing_key, body, **options)))
