"""The background event loop thread shared by all blocking clients in a process."""

import asyncio
import functools
import inspect
import threading
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from typing import Any, Concatenate

from dwell.errors import DwellError
from dwell.forks import after_fork, leak
from dwell.greenlets import reject_greenlets

SIGNAL_POLL_INTERVAL_S = 0.5
"""The interval at which a blocked thread wakes up to handle signals.

Python runs signal handlers only in the main thread, between bytecode instructions. Without polling, a signal that is
delivered to another thread, or just before a wait, would not be handled until the wait ends.
"""


class LoopThread:
    """An event loop thread that starts on first use and runs until the process exits."""

    def __init__(self) -> None:
        self._starting = threading.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None
        self._callbacks: deque[tuple[Callable[[Any], None], Any]] = deque()
        # Tracks pending event loop wakeups, keyed by their delay in seconds. Each list acts as a mutable flag that is
        # non-empty until the wakeup runs.
        self._woken: dict[float, list[bool]] = {}

    @property
    def is_running(self) -> bool:
        """True if the thread has been started in this process."""
        return self._loop is not None

    def reset_after_fork(self) -> None:
        """Discards the state inherited from the parent process, so that the child starts its own event loop thread."""
        if self._loop:
            leak(*vars(self).values())
        LoopThread.__init__(self)

    @property
    def is_current_thread(self) -> bool:
        """True if the caller is on the event loop thread, where blocking is not allowed."""
        return threading.current_thread() is self._thread

    def call_soon[Result](self, call: Callable[[Result], None], argument: Result, within_s: float = 0) -> None:
        """Schedules `call(argument)` on the loop, ahead of any work submitted later.

        All pending callbacks run in a single wakeup of the loop. The wakeup is delayed by `within_s` seconds so that
        more callbacks can be batched.
        """
        self._callbacks.append((call, argument))
        if not self._woken.get(within_s):
            # Mark the wakeup as pending only after scheduling it. A race or Ctrl-C can then cause an extra wakeup, but
            # never a missed one.
            loop, woken = self.loop(), [True]
            if within_s:
                loop.call_soon_threadsafe(loop.call_at, loop.time() + within_s, self._run_callbacks, woken)
            else:
                loop.call_soon_threadsafe(self._run_callbacks, woken)
            self._woken[within_s] = woken

    def _run_callbacks(self, woken: list[bool]) -> None:
        woken.clear()
        while self._callbacks:
            call, argument = self._callbacks.popleft()
            call(argument)

    def run[Result](self, work: Coroutine[Any, Any, Result]) -> Result:
        """Runs a coroutine on the loop and waits for its result.

        Cancels the coroutine if the wait is interrupted, for example by Ctrl-C.
        """
        if self.is_current_thread:
            work.close()
            raise DwellError("a blocking call on the client's event loop thread would deadlock; use `dwell.aio`")
        try:
            loop = self.loop()
        except RuntimeError:
            work.close()
            raise
        if self._callbacks:
            loop.call_soon_threadsafe(self._run_callbacks, [])
        future = asyncio.run_coroutine_threadsafe(work, loop)
        try:
            while True:
                try:
                    return future.result(SIGNAL_POLL_INTERVAL_S)
                except TimeoutError:
                    if future.done():
                        return future.result()
        except BaseException:
            future.cancel()
            raise

    def loop(self) -> asyncio.AbstractEventLoop:
        """Returns the event loop, starting it if necessary. Raises `RuntimeError` under gevent or eventlet."""
        if self._loop is None:
            reject_greenlets()
            with self._starting:
                if self._loop is None:
                    loop = asyncio.new_event_loop()
                    self._thread = threading.Thread(target=loop.run_forever, name="dwell", daemon=True)
                    self._thread.start()
                    # Assign `_loop` last, because other threads assume that initialization is complete once it is set.
                    self._loop = loop
        return self._loop


LOOP = LoopThread()
after_fork(LOOP.reset_after_fork)


def documented_as[**Parameters, Result](
    method: Callable[..., Any],
) -> Callable[[Callable[Parameters, Result]], Callable[Parameters, Result]]:
    """Returns a decorator that copies the docstring and signature of `method`."""

    def document(waiting: Callable[Parameters, Result]) -> Callable[Parameters, Result]:
        functools.update_wrapper(waiting, method)
        # Tools that follow `__wrapped__` would mistake the wrapper for a coroutine function.
        del waiting.__wrapped__  # type: ignore[attr-defined]
        waiting.__signature__ = inspect.signature(method)  # type: ignore[attr-defined]
        return waiting

    return document


def blocking[**Parameters, Result](
    method: Callable[Concatenate[Any, Parameters], Coroutine[Any, Any, Result]],
) -> Callable[Concatenate[Any, Parameters], Result]:
    """Wraps a coroutine method in a blocking method with the same signature and docstring."""

    @documented_as(method)
    def waiting(self: Any, /, *arguments: Parameters.args, **named: Parameters.kwargs) -> Result:
        return LOOP.run(method(self._inner, *arguments, **named))

    return waiting


def blocking_chain[SelfT, **Parameters](
    method: Callable[Concatenate[Any, Parameters], Coroutine[Any, Any, object]],
) -> Callable[Concatenate[SelfT, Parameters], SelfT]:
    """Wraps a coroutine method that returns `self` in a blocking method that also returns `self`."""

    @documented_as(method)
    def waiting(self: SelfT, /, *arguments: Parameters.args, **named: Parameters.kwargs) -> SelfT:
        LOOP.run(method(self._inner, *arguments, **named))  # type: ignore[attr-defined]
        return self

    return waiting


def blocking_iterator[**Parameters, Result](
    method: Callable[Concatenate[Any, Parameters], AsyncIterator[Result]],
) -> Callable[Concatenate[Any, Parameters], Iterator[Result]]:
    """Wraps an async generator method in a blocking generator."""

    @documented_as(method)
    def yielding(self: Any, /, *arguments: Parameters.args, **named: Parameters.kwargs) -> Iterator[Result]:
        items = method(self._inner, *arguments, **named)

        async def following() -> tuple[Result] | None:
            # Signal the end with None, because `StopAsyncIteration` cannot be propagated through a future.
            async for item in items:
                return (item,)
            return None

        while found := LOOP.run(following()):
            yield found[0]

    return yielding


def on_loop[**Parameters, Result](
    method: Callable[Concatenate[Any, Parameters], Result],
) -> Callable[Concatenate[Any, Parameters], Result]:
    """Wraps a synchronous method that must run on the event loop thread."""

    @documented_as(method)
    def calling(self: Any, /, *arguments: Parameters.args, **named: Parameters.kwargs) -> Result:
        async def call() -> Result:
            return method(self._inner, *arguments, **named)

        return LOOP.run(call())

    return calling


def thread_safe[**Parameters, Result](
    method: Callable[Concatenate[Any, Parameters], Result],
) -> Callable[Concatenate[Any, Parameters], Result]:
    """Wraps a synchronous method that is safe to call from any thread."""

    @documented_as(method)
    def calling(self: Any, /, *arguments: Parameters.args, **named: Parameters.kwargs) -> Result:
        return method(self._inner, *arguments, **named)

    return calling
