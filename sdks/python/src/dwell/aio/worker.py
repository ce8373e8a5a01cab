"""The `worker` decorator for asyncio message handlers."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

from dwell.aio.message import Message
from dwell.errors import InvalidArgument
from dwell.outgoing import Named, name_of

Handler = Callable[[Message], Awaitable[object]]
HandlerType = TypeVar("HandlerType", bound=Callable[..., object])


class Worker(Generic[HandlerType]):
    """A message handler bound to a queue. Created by the `worker` decorator."""

    def __init__(self, handler: HandlerType, queue: str, prefetch: int, concurrency: int) -> None:
        if concurrency < 1 or prefetch < concurrency:
            raise InvalidArgument(
                "`concurrency` must be at least 1 and at most `prefetch` "
                f"(got concurrency={concurrency}, prefetch={prefetch})"
            )
        self.handler = handler
        self.queue = queue
        self.prefetch = prefetch
        self.concurrency = concurrency
        self.__doc__ = handler.__doc__

    def __call__(self, message: object) -> object:
        """Calls the handler directly, without acknowledging or retrying the message. Useful in tests."""
        return self.handler(message)


def worker(
    queue: str | Named, *, concurrency: int = 1, prefetch: int | None = None
) -> Callable[[Handler], Worker[Handler]]:
    """Turns a coroutine function into a worker that handles up to `concurrency` messages at a time.

    If the handler returns, the message is acknowledged. If the handler raises, the message is retried after the queue's
    backoff. If the queue has no backoff, the delay starts at one second and doubles up to a minute. Raise
    `Reject(reason)` to dead-letter the message, or `Retry(after)` to choose the delay.

    The worker holds up to `prefetch` messages (default: twice `concurrency`). Prefetching a message does not count as
    a delivery attempt.
    """
    return lambda handler: Worker(handler, name_of(queue), prefetch or 2 * concurrency, concurrency)


def check_workers(workers: tuple[object, ...]) -> None:
    """Raises `TypeError` if `workers` is empty or contains anything other than a `Worker`."""
    if not workers:
        raise TypeError("no workers to run; pass at least one function decorated with @worker(queue)")
    for worker in workers:
        if not isinstance(worker, Worker):
            raise TypeError(f"{worker!r} is not a worker; decorate it with @worker(queue)")
