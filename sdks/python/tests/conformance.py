"""The conformance runner for the Python client. Reads operations and writes results as JSON lines.

See `sdks/conformance/README.md` for the protocol.
"""

import asyncio
import contextlib
import json
import logging
import sys
import threading
from collections.abc import Generator
from dataclasses import asdict
from datetime import UTC, datetime
from typing import Any

import dwell
from dwell.blocking.loop import LOOP

_HEX = "hex:"
"""The prefix of a hex-encoded binary body."""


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
        named = operation.pop(kind)
        target = self._kept[named] if kind in ("consumer", "message") else getattr(self._clients[client], kind)(named)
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

    def _run(self, client: dwell.Client, *, worker: str, queue: str, verdicts: dict[str, Any] | None = None) -> None:
        @dwell.aio.worker(queue, name=worker)
        async def work(message: dwell.aio.Message) -> None:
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

        async def run() -> None:
            self._kept[worker] = asyncio.current_task()
            with contextlib.suppress(asyncio.CancelledError):
                await dwell.aio.run(work, client=client._inner, signals=False)

        LOOP.run(run())

    def _stop(self, client: dwell.Client, *, worker: str) -> None:
        LOOP.loop().call_soon_threadsafe(self._kept[worker].cancel)

    def _arguments(self, operation: dict[str, Any]) -> dict[str, Any]:
        """Converts JSON arguments to the client's types."""
        for name, value in operation.items():
            if name == "due_at":
                operation[name] = datetime.fromtimestamp(value / 1000, UTC)
            elif name == "body" and value.startswith(_HEX):
                operation[name] = bytes.fromhex(value.removeprefix(_HEX))
            elif name == "message":
                operation[name] = self._kept[value]
            elif name == "calendar":
                operation[name] = dwell.CalendarTiming(**value)
            elif name == "backoff":
                operation[name] = dwell.fixed(value)
            elif name in ("rate_limit", "group_rate_limit"):
                operation[name] = dwell.RateLimit(**value)
        if "with_error" in operation:
            operation["error"] = operation.pop("with_error")
        if "cron" in operation:
            operation["when"] = dwell.cron(operation.pop("cron"), operation.pop("time_zone"))
        elif "every" in operation:
            operation["when"] = dwell.every(operation.pop("every"))
        return operation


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
                "due_at": result.due_at and round(result.due_at.timestamp() * 1000),
            }
        case dwell.History():
            events = [
                {name: getattr(event, name) for name in ("kind", "attempt", "error", "worker", "disposition")}
                for event in result.events
            ]
            return {"events": events, "enabled": result.enabled, "complete": result.complete}
        case dwell.Received() | dwell.StoredMessage():
            names = ("id", "headers", "priority", "content_type", "correlation_id", "reply_to", "group")
            more = (
                ("attempt", "exchange", "routing_key") if isinstance(result, dwell.Received) else ("state", "attempt")
            )
            return {
                "body": _body(result.body),
                "due_at": round(result.due_at.timestamp() * 1000),
                "deaths": [
                    {"queue": death.queue, "reason": death.reason, "error": death.error, "worker": death.worker}
                    for death in result.deaths
                ],
                **{name: getattr(result, name) for name in names + more},
            }
        case dwell.Mutation():
            return {
                "outcome": result.outcome,
                "outcomes": [one.outcome for one in result.outcomes],
                "holding_queues": [one.holding_queue for one in result.outcomes],
                "due_at": result.due_at and round(result.due_at.timestamp() * 1000),
            }
        case dwell.QueueInfo():
            return {name: getattr(result, name) for name in ("scheduled", "ready", "leased", "failed")}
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
