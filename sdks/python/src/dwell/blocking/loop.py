"""Where asyncio runs for programs that do without: one thread for the whole process."""

from __future__ import annotations

import asyncio
import concurrent.futures
import functools
import inspect
import threading
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from typing import Any, Concatenate, ParamSpec, TypeVar

from dwell.errors import DwellError
from dwell.forks import after_fork, leave_alone
from dwell.greenlets import refuse_greenlets

Parameters = ParamSpec("Parameters")
Result = TypeVar("Result")
Itself = TypeVar("Itself")

SIGNALS_S = 0.5
"""Python handles signals in the main thread, between two steps. One that another thread gets, or that comes when this one
begins to wait, would be handled when the waiting is over: after so long, therefore, it looks up."""


class _LoopThread:
    """Started when it is first needed, and ends with the process."""

    def __init__(self) -> None:
        self._starting = threading.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None
        self._told: deque[tuple[Callable[[Any], None], Any]] = deque()
        # By `within_s`: not empty while the loop is woken for what it was told, and has not begun with it.
        self._woken: dict[float, list[bool]] = {}

    @property
    def is_running(self) -> bool:
        """It was needed in this process."""
        return self._loop is not None

    def forked(self) -> None:
        """The new process starts a thread of its own."""
        if self._loop:
            leave_alone(*vars(self).values())
        _LoopThread.__init__(self)

    @property
    def is_here(self) -> bool:
        """This is its thread, where nothing may wait."""
        return threading.current_thread() is self._thread

    def tell(self, call: Callable[[Result], None], argument: Result, within_s: float = 0) -> None:
        """Has it called there, before any work that is run after this. Many calls wake the loop once; `within_s` lets
        more of them gather."""
        self._told.append((call, argument))
        if not self._woken.get(within_s):
            # Noted only afterwards: another thread or Ctrl-C in between can wake it twice, but never leave it asleep.
            loop, woken = self.loop(), [True]
            if within_s:
                loop.call_soon_threadsafe(loop.call_at, loop.time() + within_s, self._hear, woken)
            else:
                loop.call_soon_threadsafe(self._hear, woken)
            self._woken[within_s] = woken

    def _hear(self, woken: list[bool]) -> None:
        woken.clear()
        while self._told:
            call, argument = self._told.popleft()
            call(argument)

    def run(self, work: Coroutine[Any, Any, Result]) -> Result:
        """Waits for the work. It is given up if the waiting is interrupted, for instance by Ctrl-C."""
        if self.is_here:
            work.close()
            raise DwellError("this would wait for itself: a coroutine uses `dwell.aio`")
        try:
            loop = self.loop()
        except RuntimeError:
            work.close()
            raise
        if self._told:
            loop.call_soon_threadsafe(self._hear, [])
        future = asyncio.run_coroutine_threadsafe(work, loop)
        try:
            while True:
                try:
                    return future.result(SIGNALS_S)
                except (TimeoutError, concurrent.futures.TimeoutError):
                    if future.done():
                        return future.result()
        except BaseException:
            future.cancel()
            raise

    def loop(self) -> asyncio.AbstractEventLoop:
        """Errors: `RuntimeError` under gevent or eventlet."""
        if self._loop is None:
            refuse_greenlets()
            with self._starting:
                if self._loop is None:
                    loop = asyncio.new_event_loop()
                    self._thread = threading.Thread(target=loop.run_forever, name="dwell", daemon=True)
                    self._thread.start()
                    # Last: other threads take it for a sign that all is there.
                    self._loop = loop
        return self._loop


LOOP = _LoopThread()
after_fork(LOOP.forked)


def documented_as(
    method: Callable[..., Any],
) -> Callable[[Callable[Parameters, Result]], Callable[Parameters, Result]]:
    """Gives a method the documentation and the signature of its namesake."""

    def document(waiting: Callable[Parameters, Result]) -> Callable[Parameters, Result]:
        functools.update_wrapper(waiting, method)
        # Who looks at the method behind it would take this one for a coroutine function.
        del waiting.__wrapped__  # type: ignore[attr-defined]
        waiting.__signature__ = inspect.signature(method)  # type: ignore[attr-defined]
        return waiting

    return document


def blocking(
    method: Callable[Concatenate[Any, Parameters], Coroutine[Any, Any, Result]],
) -> Callable[Concatenate[Any, Parameters], Result]:
    """The same method, for those who wait for it: with the same arguments and the same documentation."""

    @documented_as(method)
    def waiting(self: Any, /, *arguments: Parameters.args, **named: Parameters.kwargs) -> Result:
        return LOOP.run(method(self._behind, *arguments, **named))

    return waiting


def blocking_chain(
    method: Callable[Concatenate[Any, Parameters], Coroutine[Any, Any, object]],
) -> Callable[Concatenate[Itself, Parameters], Itself]:
    """The same for a method that returns its own object."""

    @documented_as(method)
    def waiting(self: Itself, /, *arguments: Parameters.args, **named: Parameters.kwargs) -> Itself:
        LOOP.run(method(self._behind, *arguments, **named))  # type: ignore[attr-defined]
        return self

    return waiting


def blocking_iterator(
    method: Callable[Concatenate[Any, Parameters], AsyncIterator[Result]],
) -> Callable[Concatenate[Any, Parameters], Iterator[Result]]:
    """The same for a method that yields."""

    @documented_as(method)
    def yielding(self: Any, /, *arguments: Parameters.args, **named: Parameters.kwargs) -> Iterator[Result]:
        items = method(self._behind, *arguments, **named)

        async def following() -> tuple[Result] | None:
            # A StopAsyncIteration does not pass through a future.
            async for item in items:
                return (item,)
            return None

        while found := LOOP.run(following()):
            yield found[0]

    return yielding


def plain(
    method: Callable[Concatenate[Any, Parameters], Result],
) -> Callable[Concatenate[Any, Parameters], Result]:
    """The same for a method that does not wait, but belongs to the loop's thread."""

    @documented_as(method)
    def calling(self: Any, /, *arguments: Parameters.args, **named: Parameters.kwargs) -> Result:
        async def call() -> Result:
            return method(self._behind, *arguments, **named)

        return LOOP.run(call())

    return calling


def here(
    method: Callable[Concatenate[Any, Parameters], Result],
) -> Callable[Concatenate[Any, Parameters], Result]:
    """The same for a method that any thread may call."""

    @documented_as(method)
    def calling(self: Any, /, *arguments: Parameters.args, **named: Parameters.kwargs) -> Result:
        return method(self._behind, *arguments, **named)

    return calling
