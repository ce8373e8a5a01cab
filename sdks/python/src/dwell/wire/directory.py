"""Whom to address: the given servers, the members that these name, and who leads as far as is known."""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Iterable, Sequence

_SHUN_S = 0.3
"""For so long an address that failed is passed over, and not believed to lead: the others name a dead leader until they
have another one."""
_LEARNED_MAX = 32


class Directory:
    """What a client knows of the nodes."""

    def __init__(self, given: Sequence[str], follow_leader: bool, accepts: Callable[[str], bool]) -> None:
        self._given = tuple(given)
        self._learned: tuple[str, ...] = ()
        self._cluster_id = ""
        self._follows = follow_leader
        self._accepts = accepts
        self._failed_at: dict[str, float] = {}
        # Many clients with one list should not all begin with its first node.
        self._next = random.randrange(len(self._given))
        self.leader: str | None = None

    @property
    def asks_for_leader(self) -> bool:
        """Somebody is to be asked who leads."""
        return self._follows and self.leader is None

    def choose(self) -> str:
        """The address for the next attempt: the leader's, or else one that has not just failed."""
        if leader := self.leader:
            return leader
        addresses = self._given + self._learned
        turns = [addresses[(self._next + step) % len(addresses)] for step in range(len(addresses))]
        return next((address for address in turns if not self._has_failed(address)), turns[0])

    def failed(self, address: str) -> None:
        """The address could not be reached, or serves nobody now."""
        self._failed_at[address] = time.monotonic()
        if self.leader == address:
            self.leader = None
        self._next += 1
        self._failed_at = {address: at for address, at in self._failed_at.items() if self._has_failed(address)}

    def learn_leader(self, address: str) -> None:
        """Somebody names this address as the leader's."""
        if not self._accepts(address):
            # The given nodes pass calls on to it.
            self._follows = False
        elif self._follows and not self._has_failed(address):
            self.leader = address

    def learn_members(self, teller: str, cluster_id: str, members: Iterable[str]) -> bool:
        """Takes a cluster's members by the account of one. False if that is of another cluster than the one that named it:
        nodes that lost their data may have begun a new one where a member was."""
        if not self._follows:
            return True
        if teller not in self._given and self._cluster_id and cluster_id != self._cluster_id:
            self._learned, self._cluster_id, self.leader = (), "", None
            return False
        self._cluster_id = cluster_id
        others = (member for member in members if member not in self._given and self._accepts(member))
        self._learned = tuple(others)[:_LEARNED_MAX]
        return True

    def _has_failed(self, address: str) -> bool:
        at = self._failed_at.get(address)
        return at is not None and time.monotonic() - at < _SHUN_S
