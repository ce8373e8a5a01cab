"""The conformance runner for the Python client. Reads operations and writes results as JSON lines.

See `sdks/conformance/README.md` for the protocol.
"""

import asyncio
import contextlib
import json
import logging
import sys
import threading
from collections.abc import Awaitable, Callable, Generator
from dataclasses import asdict, dataclass
from datetime import UTC, date, datetime
from typing import Any

import dwell
from dwell.blocking.loop import LOOP

_HEX = "hex:"
"""The prefix of a hex-encoded binary body."""


@dwell.job("welcome")
@dataclass
class Welcome:
    to: str


@dwell.job("invoice")
@dataclass
class Invoice:
    order: int


class Runner:
    """The state shared by the operations of one scenario."""

    def __init__(self) -> None:
        self._clients: dict[str, dwell.Client] = {}
        self._kept: dict[str, Any] = {}
        """Messages, consumers and publish results, keyed by their names in the scenario."""

    def do(self, operation: dict[str, Any]) -> Any:
        """Runs an operation and returns its result as a JSON value. Client errors propagate."""
        kind, _, method = operation.pop("do").partition(".")
        if kind == "reset":
            return self._reset()
        client, name = operation.pop("client", "client"), operation.pop("as", "")
        if kind == "connect":
            self._clients[client] = dwell.connect(*operation.pop("servers"), **operation)
            return None
        if kind == "close":
            self._clients.pop(client).close()
            return None
        if kind == "transaction":
            return self._transact(self._clients[client], **operation)
        if kind == "worker":
            return getattr(self, f"_{method}")(self._clients[client], **operation)
        if kind == "outbox":
            return self._write_row(method, **operation)
        target = self._target(client, kind, operation)
        if method == "snooze":
            return target.snooze(operation.pop("delay"), **operation)
        if method == "cancelled":
            target.wait_cancelled(**operation)
            return None
        ack = operation.pop("ack", False)
        result = getattr(target, method)(**self._arguments(operation))
        if ack:
            result.ack()
        if method == "consume":
            result.__enter__()
        if name:
            self._kept[name] = result
        return _as_json(result)

    def _target(self, client: str, kind: str, operation: dict[str, Any]) -> Any:
        """Returns the object whose method an operation calls, and removes the object's name from the operation."""
        match kind:
            case "client":
                return self._clients[client]
            case "job":
                return self._clients[client].queue(operation.pop("queue"))
            case "consumer" | "message":
                return self._kept[operation.pop(kind)]
            case _:
                return getattr(self._clients[client], kind)(operation.pop(kind))

    def _write_row(self, method: str, *, schema: str = "dwell", **operation: Any) -> Any:
        if operation.keys() & {"revoke", "mandatory"}:
            raise dwell.InvalidArgument("the outbox has no such option")

        executed = []
        outbox = dwell.Outbox(lambda sql, row: executed.append((sql, row)), schema=schema, placeholder="$1")
        kind = "queue" if "queue" in operation else "exchange"
        target = getattr(outbox, kind)(operation.pop(kind))
        getattr(target, method)(**self._arguments(operation))

        [(sql, row)] = executed
        return {"sql": sql, "row": json.loads(row)}

    def _reset(self) -> None:
        """Closes all clients and clears the state at the end of a scenario."""
        self._kept.clear()
        while self._clients:
            self._clients.popitem()[1].close()

    def _transact(self, client: dwell.Client, *, acks: list[str], messages: list[dict[str, Any]]) -> Any:
        with client.transaction() as transaction:
            for ack in acks:
                transaction.ack(self._kept[ack])
            for message in messages:
                transaction.publish(message.pop("queue"), **self._arguments(message))
        return _as_json(transaction.published)

    def _run(
        self,
        client: dwell.Client,
        *,
        worker: str,
        queue: str,
        verdicts: dict[str, Any] | None = None,
        kinds: list[str] | None = None,
        middleware: list[str] | None = None,
    ) -> Any:
        async def judge(message: dwell.aio.Message) -> None:
            match (verdicts or {}).get(message.text()):
                case {"until_requeued": many}:
                    while (await client._inner.queue(queue).describe()).totals.requeued < many:
                        pass
                case {"fail": text}:
                    raise RuntimeError(text)
                case {"reject": text}:
                    raise dwell.Reject(text)
                case {"retry": after}:
                    raise dwell.Retry(after)
                case {"snooze": after}:
                    raise dwell.Snooze(after)

        calls: list[str] = []
        handler = _router(kinds, calls).dispatch if kinds else judge
        work = dwell.aio.worker(queue, name=worker, middleware=[_recorder(name, calls) for name in middleware or ()])(
            handler
        )

        async def run() -> None:
            self._kept[worker] = asyncio.current_task()
            with contextlib.suppress(asyncio.CancelledError):
                await dwell.aio.run(work, client=client._inner, signals=False)

        LOOP.run(run())
        return {"calls": calls}

    def _stop(self, client: dwell.Client, *, worker: str) -> None:
        LOOP.loop().call_soon_threadsafe(self._kept[worker].cancel)

    def _arguments(self, operation: dict[str, Any]) -> dict[str, Any]:
        """Converts JSON arguments to the client's types."""
        for name, value in operation.items():
            if name in ("due_at", "expires_at", "start_at"):
                operation[name] = datetime.fromtimestamp(value / 1000, UTC)
            elif name == "body" and value.startswith(_HEX):
                operation[name] = bytes.fromhex(value.removeprefix(_HEX))
            elif name == "message":
                operation[name] = self._kept[value]
            elif name == "weekly":
                operation[name] = [dwell.WeeklyPeriod(**period) for period in value]
            elif name == "dates":
                operation[name] = [_date_entry(entry) for entry in value]
            elif name == "calendar" and isinstance(value, dict):
                operation[name] = dwell.CalendarTiming(**value)
            elif name == "backoff":
                operation[name] = dwell.fixed(value)
            elif name in ("rate_limit", "group_rate_limit"):
                operation[name] = dwell.RateLimit(**value)
        if "data" in operation:
            job_type = {"welcome": Welcome, "invoice": Invoice}[operation.pop("kind")]
            operation["body"] = job_type(**operation.pop("data"))
        if "with_error" in operation:
            operation["error"] = operation.pop("with_error")
        if "cron" in operation:
            operation["when"] = dwell.cron(operation.pop("cron"), operation.pop("time_zone"))
        elif "every" in operation:
            operation["when"] = dwell.every(operation.pop("every"))
        return operation


def _router(kinds: list[str], calls: list[str]) -> dwell.aio.Router:
    async def welcome(message: dwell.aio.Message, job: Welcome) -> None:
        calls.append(f"welcome {job.to}")

    async def invoice(message: dwell.aio.Message, job: Invoice) -> None:
        calls.append(f"invoice {job.order}")

    router = dwell.aio.Router()
    if "welcome" in kinds:
        router.register(Welcome)(welcome)
    if "invoice" in kinds:
        router.register(Invoice)(invoice)
    return router


def _recorder(name: str, calls: list[str]) -> Callable[..., Awaitable[None]]:
    async def record(message: dwell.aio.Message, call_next: Callable[[], Awaitable[None]]) -> None:
        calls.append(f"enter {name}")
        try:
            await call_next()
        except Exception:
            calls.append(f"fail {name}")
            raise
        calls.append(f"leave {name}")

    return record


def _date_entry(entry: dict[str, Any]) -> dwell.DateEntry:
    periods = [dwell.DatePeriod(**period) for period in entry.get("periods", ())]
    return dwell.DateEntry(date.fromisoformat(entry["date"]), periods=periods)


def _fields(result: object, *names: str) -> dict[str, Any]:
    return {name: getattr(result, name) for name in names}


def _time(time: datetime | None) -> int | None:
    return None if time is None else round(time.timestamp() * 1000)


def _body(body: bytes) -> str:
    try:
        return body.decode()
    except UnicodeDecodeError:
        return _HEX + body.hex()


def _as_json(result: Any) -> Any:
    match result:
        case dwell.Published():
            return {
                "queues": [handle.queue for handle in result.handles],
                "duplicate": result.duplicate,
                "original_state": result.original_state,
                "conflict": result.conflict.outcome if result.conflict else None,
                "capped": result.conflict is not None and result.conflict.capped,
                "due_at": _time(result.due_at),
            }
        case dwell.History():
            events = [_fields(event, "kind", "attempt", "error", "worker", "disposition") for event in result.events]
            return {"events": events, "enabled": result.enabled, "complete": result.complete}
        case dwell.Received() | dwell.StoredMessage():
            names = ("id", "headers", "priority", "content_type", "correlation_id", "reply_to", "group")
            more = (
                ("attempt", "exchange", "routing_key") if isinstance(result, dwell.Received) else ("state", "attempt")
            )
            return {
                "body": _body(result.body),
                "due_at": _time(result.due_at),
                "deaths": [
                    {"queue": death.queue, "reason": death.reason, "error": death.error, "worker": death.worker}
                    for death in result.deaths
                ],
                **_fields(result, *names, *more),
            }
        case dwell.Mutation():
            return {
                "outcome": result.outcome,
                "outcomes": [one.outcome for one in result.outcomes],
                "holding_queues": [one.holding_queue for one in result.outcomes],
                "due_at": _time(result.due_at),
            }
        case dwell.QueueInfo():
            return _fields(result, "name", "scheduled", "ready", "leased", "failed")
        case dwell.ScheduleInfo():
            return {**_fields(result, "name", "version", "paused"), "history": _as_json(list(result.history))}
        case dwell.CalendarInfo():
            return _fields(result, "name", "version", "time_zone", "open", "schedules")
        case dwell.CalendarPreview():
            openings = [{"start": _time(opening.start), "end": _time(opening.end)} for opening in result.openings]
            return {"open": result.open, "due_at": _time(result.due_at), "openings": openings}
        case dwell.SearchResult():
            return {
                **_fields(result, "matched", "counts", "queues_denied"),
                "messages": _as_json(list(result.messages)),
            }
        case dwell.Firing():
            return {"outcome": result.outcome}
        case [dwell.Published(), *_]:
            return len({handle for published in result for handle in published.handles})
        case list() | Generator():
            return [_as_json(one) for one in result]
        case int():
            return result
        case dwell.Progress() | dwell.Forecast():
            return asdict(result)
    return None


def main() -> None:
    """Runs each operation in its own thread until stdin is closed."""
    runner, writing = Runner(), threading.Lock()
    # Scenarios cause failures on purpose, so the client's warnings are expected.
    logging.disable()

    def answer(operation: dict[str, Any]) -> None:
        number = operation.pop("number")
        try:
            output = {"answer": runner.do(operation)}
        except Exception as error:
            output = {"error": type(error).__name__, "reason": getattr(error, "reason", ""), "text": str(error)}
        with writing:
            print(json.dumps({"number": number, **output}), flush=True)

    for line in sys.stdin:
        threading.Thread(target=answer, args=(json.loads(line),), daemon=True).start()


if __name__ == "__main__":
    main()
