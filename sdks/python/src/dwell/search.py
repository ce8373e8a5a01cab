"""The result of a search for messages."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import get_args

from dwell.received import StoredMessage
from dwell.selection import State
from dwell.v1 import inventory_pb2


@dataclass(frozen=True, slots=True)
class SearchResult:
    """The result of `search`. Check `queues_denied` and `may_be_incomplete` before relying on its counts."""

    messages: tuple[StoredMessage, ...]
    """The first matches, up to the limit or 2 MiB. Those with a body over 256 bytes have only a `body_preview`."""
    matched: int
    """The number of matches, including those that are not in `messages`."""
    counts: Mapping[State, int]
    """The number of matches in each state."""
    examined: int
    """The number of messages examined, up to `total`."""
    total: int
    queues_searched: int
    queues_denied: int
    """The number of non-empty queues that were skipped for lack of permission."""
    denied_names: tuple[str, ...]
    """The names of the first 20 skipped queues."""
    may_be_incomplete: bool
    """True if messages that moved between queues may have been missed."""


def search_result(step: inventory_pb2.SearchProgress, messages: Iterable[StoredMessage]) -> SearchResult:
    """Combines a protobuf progress report with the messages found so far."""
    return SearchResult(
        messages=tuple(messages),
        matched=step.matched,
        counts={state: getattr(step.counts, state) for state in get_args(State.__value__)},
        examined=step.examined,
        total=step.total,
        queues_searched=step.queues_searched,
        queues_denied=step.queues_denied,
        denied_names=tuple(step.denied_names),
        may_be_incomplete=step.may_be_incomplete,
    )
