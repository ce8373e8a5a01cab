"""Length-prefixed pickle frames, exchanged with the helper process over a private socket pair."""

import asyncio
import contextlib
import pickle
from collections.abc import AsyncIterator
from typing import Any

DISCONNECTED = -1
"""The request number with which the helper reports that a channel has lost its connection."""


def send(writer: asyncio.StreamWriter, *values: object) -> None:
    """Writes a frame without waiting for the write buffer to drain.

    The buffer cannot grow without limit, because the sender of each request waits for the response.
    """
    if not writer.is_closing():
        frame = pickle.dumps(values)
        writer.write(len(frame).to_bytes(8, "big") + frame)


async def received(reader: asyncio.StreamReader) -> AsyncIterator[Any]:
    """Yields frames until the peer disconnects."""
    with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
        while True:
            size = int.from_bytes(await reader.readexactly(8), "big")
            yield pickle.loads(await reader.readexactly(size))
