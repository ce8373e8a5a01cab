"""One call from beginning to end: which node, how often, until when."""

from __future__ import annotations

import asyncio
import logging
import random
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass
from enum import Enum, auto
from typing import Generic

import grpc
import grpc.aio

from dwell.errors import (
    RESOURCE_EXHAUSTED,
    DwellError,
    NotFound,
    OutcomeUnknown,
    ResourceExhausted,
    Unavailable,
    code_of,
    from_status,
    is_too_large,
    is_transient,
)
from dwell.options import Options
from dwell.v1 import cluster_pb2
from dwell.wire.connections import Connection, Connections
from dwell.wire.directory import Directory
from dwell.wire.methods import CLUSTER_STATUS, Method, Request, Response

_log = logging.getLogger("dwell")

ATTEMPT_S = 5.0
"""So long one node may take over an answer before another one is asked."""
_ATTEMPT_MIN_S = 0.1
"""The last attempt before a call's time is over gets no less."""
_STATUS_S = 1.0
"""The same for who leads, which a node answers by itself."""
_PAUSE_FIRST_S, _PAUSE_GROWTH, _PAUSE_LONGEST_S = 0.01, 1.25, 0.1
_PAUSE_HINT_LONGEST_S = 5.0
_TELL_AFTER_S, _TELL_EACH_S = 1.0, 10.0
"""An election is over after a second: whoever looks at the log should know, and once for all that wait."""


class Effect(Enum):
    """What a call does, which decides how it is repeated."""

    NONE = auto()
    """It only looks."""
    SAME = auto()
    """Done twice, it does what it does once: by its nature, or because it is numbered."""
    LIMITED = auto()
    """The same, of something of which there may be no more than so many: waiting does not help then."""
    REMOVAL = auto()
    """The same, but that there may be nothing left for the second attempt to find."""
    ONCE = auto()
    """It would be done twice: it is not repeated once it may have been done."""


@dataclass(frozen=True, slots=True)
class Answer(Generic[Response]):
    """What a call came to."""

    response: Response
    repeated: bool
    """An earlier attempt may have taken effect."""


class Pauses:
    """Growing waits between attempts, spread so that many clients do not come back together."""

    def __init__(self) -> None:
        self._next_s = _PAUSE_FIRST_S

    def reset(self) -> None:
        """Something worked: the next failure starts anew."""
        self._next_s = _PAUSE_FIRST_S

    def next_s(self, hint_s: float = 0.0) -> float:
        """At least as long as a server asked for."""
        chosen = self._next_s * random.uniform(0.5, 1.5)
        self._next_s = min(self._next_s * _PAUSE_GROWTH, _PAUSE_LONGEST_S)
        return max(chosen, min(hint_s, _PAUSE_HINT_LONGEST_S) * random.uniform(1.0, 1.25))


class Failure(Exception):
    """An attempt failed for want of a node, and another one may succeed."""

    def __init__(self, reason: str, *, sent: bool, hint_s: float = 0.0, exhausted: bool = False) -> None:
        super().__init__(reason)
        self.sent = sent
        """The node may have done something."""
        self.hint_s = hint_s
        """It asked to be left alone for so long."""
        self.exhausted = exhausted
        """The cluster is short of something."""


class Cluster:
    """The nodes, as one client knows and reaches them."""

    def __init__(self, options: Options) -> None:
        self.namespace = options.namespace
        self.timeout_s = options.timeout_s
        self.directory = Directory(options.servers, options.follow_leader, options.accepts)
        self._connections = Connections(options)
        self._told_at = -_TELL_EACH_S

    @property
    def closed(self) -> bool:
        """No call is made any more."""
        return self._connections.closed

    async def close(self) -> None:
        """Ends all calls."""
        await self._connections.close()

    async def call(
        self,
        method: Method[Request, Response],
        request: Request,
        effect: Effect,
        *,
        patience_s: float = 0.0,
        deadline: float | None = None,
        first: tuple[Connection, grpc.RpcError] | None = None,
    ) -> Answer[Response]:
        """Repeats a call until it has an answer, or its time is over.

        `patience_s` is how long the server may rightly stay silent beyond the usual; `deadline` is by `time.monotonic`.
        `first` is an attempt that the caller has made itself, and how it failed.
        Errors: what the server refuses; `Unavailable`, if nothing was done; `OutcomeUnknown`.
        """
        begun = deadline - self.timeout_s if first and deadline else time.monotonic()
        deadline = deadline or begun + self.timeout_s + patience_s
        pauses, repeated = Pauses(), False
        while True:
            left_s = max(deadline - time.monotonic(), _ATTEMPT_MIN_S)
            try:
                if first:
                    tried, first = first, None
                    raise self.failed(*tried, waits_for_room=effect is not Effect.LIMITED)
                attempt_s = min(ATTEMPT_S + patience_s, left_s)
                return Answer(await self._attempt(method, request, effect, attempt_s), repeated)
            except Unavailable:
                if repeated:
                    raise OutcomeUnknown("the client was closed before the answer came") from None
                raise
            except NotFound as error:
                if repeated and effect is Effect.REMOVAL:
                    raise OutcomeUnknown(f"{error} now: an earlier attempt of this call may have deleted it") from None
                raise
            except Failure as failure:
                if failure.sent and effect is Effect.ONCE:
                    raise OutcomeUnknown(str(failure)) from None
                repeated = repeated or (failure.sent and effect is not Effect.NONE)
                pause_s, now = pauses.next_s(failure.hint_s), time.monotonic()
                if now + pause_s >= deadline:
                    raise gave_up(failure, repeated, now - begun) from None
                if now - begun > _TELL_AFTER_S and now - self._told_at > _TELL_EACH_S:
                    self._told_at = now
                    _log.warning("no node serves calls yet, they are tried for %.0f s: %s", deadline - begun, failure)
            await asyncio.sleep(pause_s)

    async def _attempt(
        self, method: Method[Request, Response], request: Request, effect: Effect, timeout_s: float
    ) -> Response:
        connection = await self.connection()
        call = connection.call(method, request, timeout_s)
        try:
            response: Response = await call
        except grpc.aio.AioRpcError as error:
            raise self.failed(connection, error, waits_for_room=effect is not Effect.LIMITED) from None
        except asyncio.CancelledError:
            if self._connections.closed:
                raise OutcomeUnknown("the client was closed before the answer came") from None
            raise
        self.observe(await call.initial_metadata())
        return response

    def connection_now(self) -> Connection | None:
        """The one for the next call, if it is known and open. Any thread may ask."""
        return None if self.directory.asks_for_leader else self._connections.open_to(self.directory.choose())

    async def connection(self) -> Connection:
        """To the leader, if anybody knows who that is. Errors: `Failure`, with nothing sent."""
        connection = self._connections.to(self.directory.choose())
        if not self.directory.asks_for_leader:
            return connection
        try:
            status = await connection.call(CLUSTER_STATUS, cluster_pb2.GetClusterStatusRequest(), _STATUS_S)
        except grpc.aio.AioRpcError as error:
            if not is_transient(code_of(error), error.details() or ""):
                # It is there, and tells this user nothing: it may serve the call even so.
                return connection
            self.directory.failed(connection.address)
            raise Failure(_describe(connection, error), sent=False) from None
        members = {member.node_id: member.client_address for member in status.members if member.client_address}
        if not self.directory.learn_members(connection.address, status.cluster_id, members.values()):
            raise Failure(f"{connection.address} belongs to another cluster now", sent=False)
        if leader := members.get(status.leader_id):
            self.directory.learn_leader(leader)
        return self._connections.to(self.directory.choose())

    def failed(self, connection: Connection, error: grpc.aio.AioRpcError, *, waits_for_room: bool) -> Exception:
        """What the end of a call means: a `Failure`, or the error to tell the caller."""
        code, text = code_of(error), error.details() or ""
        exhausted = code == RESOURCE_EXHAUSTED and waits_for_room and not is_too_large(text)
        if not exhausted and not is_transient(code, text):
            return from_status(code, text)
        self.directory.failed(connection.address)
        metadata = error.trailing_metadata() or ()
        self.observe(metadata)
        hint_s = next((float(value) / 1000 for key, value in metadata if key == "dwell-retry-after-ms"), 0.0)
        sent = not exhausted and "failed to connect" not in text
        return Failure(_describe(connection, error), sent=sent, hint_s=hint_s, exhausted=exhausted)

    def observe(self, metadata: object) -> None:
        """Heeds what an answer says about the leader. From any thread."""
        for key, value in metadata or ():  # type: ignore[attr-defined]
            if key == "dwell-leader" and value:
                self.directory.learn_leader(value)

    async def read(self, method: Method[Request, Response], request: Request) -> AsyncIterator[Response]:
        """The answers of a call that goes on in steps, each of which may have changed something. It is repeated until the
        first one. Errors: as `call`; `OutcomeUnknown` if it breaks off."""
        begun, pauses = time.monotonic(), Pauses()
        while True:
            try:
                connection = await self.connection()
                steps, any_came = connection.read(method, request), False
                try:
                    async for step in steps:
                        any_came = True
                        yield step
                    return
                except grpc.aio.AioRpcError as error:
                    failure = self.failed(connection, error, waits_for_room=True)
                    if any_came and isinstance(failure, Failure):
                        raise OutcomeUnknown(
                            f"the call broke off, and can be repeated for the rest: {failure}"
                        ) from None
                    raise failure from None
                finally:
                    steps.cancel()
            except Failure as failure:
                pause_s, now = pauses.next_s(failure.hint_s), time.monotonic()
                if now + pause_s >= begun + self.timeout_s:
                    raise gave_up(failure, failure.sent, now - begun) from None
            await asyncio.sleep(pause_s)


def gave_up(failure: Failure, sent: bool, tried_s: float) -> DwellError:
    """The error when the time is over."""
    if failure.exhausted and not sent:
        return ResourceExhausted(str(failure))
    if sent:
        return OutcomeUnknown(f"no answer within {tried_s:.1f} s, and the call may have taken effect: {failure}")
    return Unavailable(f"no node could serve the call within {tried_s:.1f} s: {failure}")


def _advice(reason: str) -> str:
    if "WRONG_VERSION_NUMBER" in reason:
        return ". The node does without TLS, and this client asks for it"
    if "GOAWAY received; Error code: 12" in reason:
        return ". The node wants TLS, and this client comes without (`tls_ca`)"
    if "CERTIFICATE_VERIFY_FAILED" in reason:
        return ". The node's certificate is by nobody whom this client trusts (`tls_ca`)"
    if "Connection refused" in reason:
        return ". Is a node running there? `DWELL_SERVER` says where nodes are"
    if "Socket closed" in reason:
        return ". Somebody is there, and hangs up: is it the port for clients?"
    return ""


def _describe(connection: Connection, error: grpc.aio.AioRpcError) -> str:
    details = error.details() or ""
    return f"{connection.address}: {error.code().name}: {details}{_advice(details)}"
