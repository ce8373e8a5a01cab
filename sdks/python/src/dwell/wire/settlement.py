"""Types for settling (acknowledging, returning or rejecting) deliveries."""

from collections.abc import Callable
from typing import Any, NamedTuple

from dwell.errors import DwellError, LeaseLost, OutcomeUnknown
from dwell.v1 import message_pb2

type Lease = tuple[int, int]
"""A message's sequence number and delivery token. A tuple is faster to create than the protobuf type."""

type Completion = Callable[[Exception | None], None]
"""The completion callback for an ack, nack or reject.

It receives None on success, or an error such as `LeaseLost` or `OutcomeUnknown`.
"""


class Settlement(NamedTuple):
    """An ack, nack or reject, which releases a consumer's lease on a message."""

    ack: bool = False
    delay_ms: int | None = None
    """The delay before redelivery, or None to use the queue's backoff."""
    reject: bool = False
    error: str = ""
    stack_trace: str = ""
    worker: str = ""
    skip_attempt_count: bool = False
    abandoned: int = 0
    """1 if the application may still be processing the message."""
    default_backoff: bool = False
    """True if the server should choose a delay when neither `delay_ms` nor the queue has one."""

    def nack_fields(self) -> dict[str, Any]:
        """Returns the fields for a `SettleNack` or `NackRequest`."""
        return {name: value for name, value in self._asdict().items() if name != "ack"}


ACK = Settlement(ack=True)
REQUEUE = Settlement(skip_attempt_count=True)


def ignore_result(error: Exception | None) -> None:
    """Does nothing. This is the `Completion` of a request that no caller waits for."""


def lease_of(delivery: message_pb2.Delivery) -> Lease:
    """Returns the lease of a delivery."""
    return delivery.handle.sequence, delivery.token


def lease_lost(sequence: int, repeated: bool) -> DwellError:
    """Returns the error to raise when a message is acked, nacked or rejected after its lease was lost.

    `repeated` means that an earlier attempt at the same request may have succeeded.
    """
    if repeated:
        return OutcomeUnknown(f"message {sequence} may or may not have been settled because the response was lost")
    return LeaseLost(
        f"message {sequence} is no longer leased: its lease expired or was revoked, or it was already settled"
    )
