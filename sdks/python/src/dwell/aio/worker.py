"""The `worker` decorator for asyncio message handlers."""

import functools
import inspect
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any

from dwell.aio.message import Message
from dwell.errors import InvalidArgument
from dwell.outgoing import Named, name_of, require_text

Handler = Callable[[Message], Awaitable[object]]
Middleware = Callable[[Message, Callable[[], Awaitable[None]]], Awaitable[object]]


class Worker[HandlerType: Callable[..., object]]:
    """A message handler bound to a queue. Created by the `worker` decorator."""

    def __init__(
        self,
        handler: HandlerType,
        queue: str,
        prefetch: int,
        concurrency: int,
        always_prefetch: bool = False,
        name: str = "",
        *,
        is_async: bool,
    ) -> None:
        if concurrency < 1 or prefetch < concurrency:
            raise InvalidArgument(
                "`concurrency` must be at least 1 and at most `prefetch` "
                f"(got concurrency={concurrency}, prefetch={prefetch})"
            )
        self.handler = handler
        self.queue = queue
        self.prefetch = prefetch
        self.concurrency = concurrency
        self.always_prefetch = always_prefetch
        self.name = require_text("name", name)
        self.is_async = is_async
        self.__doc__ = handler.__doc__

    def __call__(self, message: object) -> object:
        """Calls the middleware and the handler directly, without acknowledging or retrying the message. Useful in tests."""
        return self.handler(message)


def worker(
    queue: str | Named,
    *,
    concurrency: int = 1,
    prefetch: int | None = None,
    always_prefetch: bool = False,
    name: str = "",
    middleware: Sequence[Middleware] = (),
) -> Callable[[Handler], Worker[Handler]]:
    """Turns a coroutine function into a worker that handles up to `concurrency` messages at a time.

    If the handler returns, the message is acknowledged. If the handler raises, the message is retried after the queue's
    backoff. If the queue has no backoff, the delay starts at one second and doubles up to a minute. Raise
    `Reject(error)` to fail it for good, `Retry(after)` to choose the delay, or `Snooze(after)` to postpone it
    without using an attempt. A long-running handler should check `message.cancelled`.

    A failure is recorded with its causes, its stack trace and the worker's `name` (default: `host:pid`).

    The worker holds up to `prefetch` messages (default: twice `concurrency`). Prefetching a message does not count as
    a delivery attempt. Unless `always_prefetch` is set, the worker does not prefetch from a queue that has a
    `work_timeout`, a rate limit or a concurrency limit; see `Queue.consume`.

    Each `middleware` wraps every attempt, and the first is outermost. It is called as `await middleware(message, call_next)`,
    where `await call_next()` runs the remaining middleware and the handler, and raises what they raise. The message is
    settled by the outcome of the outermost middleware.
    """
    return lambda handler: Worker(
        functools.reduce(_wrap, reversed(middleware), handler),
        name_of(queue),
        prefetch or 2 * concurrency,
        concurrency,
        always_prefetch,
        name,
        is_async=True,
    )


def _wrap(handler: Handler, middleware: Middleware) -> Handler:
    @functools.wraps(handler)
    async def wrapped(message: Message) -> None:
        calls: list[Coroutine[Any, Any, None]] = []

        async def run_handler() -> None:
            await complete(handler(message))

        def call_next() -> Awaitable[None]:
            calls.append(run_handler())
            return calls[-1]

        await complete(middleware(message, call_next))

        for call in calls:
            if inspect.getcoroutinestate(call) == inspect.CORO_CREATED:
                call.close()
                raise HandlerNotRun(f"{middleware!r} did not await the next handler; use `await call_next()`")

    return wrapped


def check_workers(workers: tuple[object, ...]) -> None:
    """Raises `TypeError` if `workers` is empty or contains anything other than a `Worker`."""
    if not workers:
        raise TypeError("no workers to run; pass at least one function decorated with @worker(queue)")
    for worker in workers:
        if not isinstance(worker, Worker):
            raise TypeError(f"{worker!r} is not a worker; decorate it with @worker(queue)")


class HandlerNotRun(TypeError):
    """Calling the handler did not run its body. Every message would fail in the same way, so the worker stops."""


async def complete(result: object) -> None:
    """Awaits what an asynchronous handler returned. Raises `HandlerNotRun` if that does not run the handler's body."""
    # An async decorator may return the coroutine of the function that it wraps without awaiting it.
    while inspect.isawaitable(result):
        result = await result
    check_result(result)


def check_result(result: object) -> None:
    """Raises `HandlerNotRun` if a handler returned an awaitable or a generator instead of doing its work.

    Inspecting the handler itself is not enough, because a decorator can hide the kind of function.
    """
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise HandlerNotRun(f"the handler returned {result!r} without running it; a handler must not use `yield`")
    if inspect.isawaitable(result):
        if inspect.iscoroutine(result):
            result.close()
        raise HandlerNotRun(
            f"the handler returned {result!r} without awaiting it; use `dwell.aio.worker` and `dwell.aio.run`"
        )
