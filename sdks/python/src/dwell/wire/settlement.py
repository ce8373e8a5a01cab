"""What becomes of a delivery."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, TypeAlias

from dwell.errors import DwellError, LeaseLost, OutcomeUnknown
from dwell.v1 import message_pb2

Lease: TypeAlias = tuple[int, int]
"""The right to settle a message: its sequence, and the token of its delivery. The API's type is slow to make."""

Told: TypeAlias = Callable[[Exception | None], None]
"""Hears that the server has confirmed a settlement, or the error: `LeaseLost`, `OutcomeUnknown`."""


class Settlement(NamedTuple):
    """How a lease ends."""

    ack: bool = False
    delay_ms: int | None = None
    """Of a return; None: after the queue's backoff."""
    reject: bool = False
    reason: str = ""
    untried: bool = False


ACK = Settlement(ack=True)
GIVE_BACK = Settlement(untried=True)


def lease_of(delivery: message_pb2.Delivery) -> Lease:
    """That came with it."""
    return delivery.handle.sequence, delivery.token


def lease_lost(sequence: int, repeated: bool) -> DwellError:
    """What a lease means that is gone when it is to be settled, perhaps not for the first time."""
    if repeated:
        return OutcomeUnknown(f"message {sequence} was settled, or its lease is lost: the first answer did not come")
    return LeaseLost(f"message {sequence} is not held any more: its time was over, or it was settled before")
