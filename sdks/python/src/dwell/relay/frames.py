"""How a process and its helper talk, over a pair of sockets that nobody else has."""

from __future__ import annotations

import asyncio
import contextlib
import pickle
from collections.abc import AsyncIterator
from typing import Any


def send(writer: asyncio.StreamWriter, *values: object) -> None:
    """Does not wait. What piles up is bounded, since each question waits for its answer."""
    if not writer.is_closing():
        frame = pickle.dumps(values)
        writer.write(len(frame).to_bytes(8, "big") + frame)


async def received(reader: asyncio.StreamReader) -> AsyncIterator[Any]:
    """Until the other side is gone."""
    with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
        while True:
            size = int.from_bytes(await reader.readexactly(8), "big")
            yield pickle.loads(await reader.readexactly(size))
