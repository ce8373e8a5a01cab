"""Handoff of messages from consumer threads to the worker's main thread."""

import selectors
import socket
import threading
import time
from collections import deque
from collections.abc import Callable


class Inbox[Item]:
    """A queue that event loops can poll: its socket is readable while the queue has items."""

    def __init__(self) -> None:
        self._items: deque[Item] = deque()
        self._lock = threading.Lock()
        self._signalled = False
        self.socket, self._wakeup_socket = socket.socketpair()

    def put(self, item: Item) -> None:
        """Appends an item. Thread-safe."""
        with self._lock:
            self._items.append(item)
            if not self._signalled:
                self._signalled = True
                self._wakeup_socket.send(b"\0")

    def take(self, timeout_s: float | None) -> Item:
        """Removes and returns the oldest item. Raises `TimeoutError` after `timeout_s` seconds (None waits forever)."""
        deadline = None if timeout_s is None else time.monotonic() + timeout_s
        while True:
            with self._lock:
                if self._items:
                    return self._items.popleft()
                if self._signalled:
                    self._signalled = False
                    self.socket.recv(1)
            self._wait(None if deadline is None else deadline - time.monotonic())

    def remove(self, unwanted: Callable[[Item], bool]) -> list[Item]:
        """Removes and returns all items that match `unwanted`."""
        with self._lock:
            removed = [item for item in self._items if unwanted(item)]
            self._items = deque(item for item in self._items if not unwanted(item))
            return removed

    def close(self) -> None:
        """Closes the sockets. The inbox must not be used afterwards."""
        with self._lock:
            self._signalled = True
            self.socket.close()
            self._wakeup_socket.close()

    def _wait(self, timeout_s: float | None) -> None:
        # Kombu expects `socket.timeout`, which is an alias of `TimeoutError`.
        if timeout_s is not None and timeout_s <= 0:
            raise TimeoutError("timed out waiting for a message")
        with selectors.DefaultSelector() as selector:
            selector.register(self.socket, selectors.EVENT_READ)
            if not selector.select(timeout_s):
                raise TimeoutError("timed out waiting for a message")
