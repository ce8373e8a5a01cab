"""Checks typed bodies, job kinds and middleware. The conformance scenarios cover the asyncio worker against a server."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import pytest

import dwell
from dwell.outgoing import outgoing
from dwell.v1.message_pb2 import Delivery

_NEW_YEAR = datetime(2030, 1, 1, tzinfo=UTC)


@dwell.job("welcome")
@dataclass(frozen=True, slots=True)
class Welcome:
    to: str
    at: datetime = _NEW_YEAR


def delivered(body: object, **options: Any) -> Any:
    return dwell.Received(Delivery(message=outgoing("", "mails", body, **options).message))


def test_job_is_json_with_its_kind() -> None:
    message = delivered(Welcome("ada"), headers={"tenant": "7"})

    assert message.json() == {"to": "ada", "at": "2030-01-01T00:00:00Z"}
    assert message.json(Welcome) == Welcome("ada")
    assert (message.headers, message.content_type) == ({"kind": "welcome", "tenant": "7"}, "application/json")


def test_subclasses_of_scalars_are_encoded() -> None:
    values = [type("Derived", (type(value),), {})(value) for value in ("a", 1, 0.5)]
    assert delivered(values).body == b'["a",1,0.5]'


def test_invalid_jobs_are_refused() -> None:
    with pytest.raises(dwell.InvalidArgument, match="`body` as JSON: object is not supported"):
        delivered([object()])
    with pytest.raises(dwell.InvalidArgument, match="has the kind 'welcome'"):
        delivered(Welcome("ada"), kind="farewell")
    with pytest.raises(dwell.InvalidArgument, match="`kind` must be a nonempty str"):
        dwell.job(Welcome)  # type: ignore[arg-type]
    with pytest.raises(dwell.InvalidArgument, match="not a job type"):
        dwell.Router().register(dict)


def test_router_selects_the_handler_by_kind() -> None:
    seen: list[object] = []
    router = dwell.Router()
    router.register(Welcome)(lambda message, job: seen.append(job))
    router.handle("")(lambda message: seen.append(message.text()))

    router.dispatch(delivered({"to": "ada", "added_later": 1}, kind="welcome"))
    router.dispatch(delivered("plain"))
    assert seen == [Welcome("ada"), "plain"]

    with pytest.raises(dwell.UnknownKind, match="'farewell'"):
        router.dispatch(delivered({}, kind="farewell"))
    with pytest.raises(ValueError, match=r"as Welcome: .*\$\.to"):
        router.dispatch(delivered({"to": 1}, kind="welcome"))
    with pytest.raises(dwell.InvalidArgument, match="already has a handler"):
        router.handle("welcome")(print)


def test_first_middleware_is_outermost() -> None:
    calls = []

    def brackets(pair: str) -> Callable[[dwell.Message, Callable[[], None]], None]:
        def middleware(message: dwell.Message, call_next: Callable[[], None]) -> None:
            calls.append(pair[0])
            call_next()
            calls.append(pair[1])

        return middleware

    worker = dwell.worker("mails", middleware=[brackets("()"), brackets("[]")])(lambda message: calls.append("x"))
    worker(delivered(b""))
    assert "".join(calls) == "([x])"


def test_handler_that_is_never_awaited_is_not_a_success() -> None:
    async def handle(message: object) -> None: ...

    async def forgetful(message: object, call_next: Callable[[], object]) -> None:
        call_next()

    router = dwell.Router()
    router.handle("")(handle)
    with pytest.raises(TypeError, match="without awaiting"):
        router.dispatch(delivered(b""))

    blocking = dwell.worker("mails", middleware=[lambda message, call_next: call_next()])(handle)
    with pytest.raises(TypeError, match="without awaiting"):
        blocking(delivered(b""))

    attempt: Any = dwell.aio.worker("mails", middleware=[forgetful])(handle)(delivered(b""))
    with pytest.raises(TypeError, match=r"await call_next\(\)"):
        asyncio.run(attempt)
