"""Node selection, based on the seed addresses, discovered members and the last known leader."""

import random
import time
from collections.abc import Callable, Iterable, Sequence

_FAILURE_COOLDOWN_S = 0.3
"""The cooldown during which the client avoids a failed node, even if other nodes report it as the leader.

Nodes keep reporting a dead leader until they elect a new one.
"""
_DISCOVERED_MAX = 32


class NodeDirectory:
    """The node addresses known to a client."""

    def __init__(self, given: Sequence[str], follow_leader: bool, accepts: Callable[[str], bool]) -> None:
        self.seeds = tuple(given)
        self._discovered: tuple[str, ...] = ()
        self._cluster_id = ""
        self._follows = follow_leader
        self._accepts = accepts
        self._failed_at: dict[str, float] = {}
        # Start at a random node, so that clients with the same seed list spread their load.
        self._next = random.randrange(len(self.seeds))
        self.leader: str | None = None

    def candidates(self) -> list[str]:
        """Returns all addresses in order of preference: the leader first, and nodes that failed recently last."""
        addresses, leader = self.seeds + self._discovered, self.leader
        start = self._next % len(addresses)
        others = sorted(addresses[start:] + addresses[:start], key=self.has_failed)
        return [leader, *(address for address in others if address != leader)] if leader else others

    def failed(self, address: str) -> None:
        """Records that the node at `address` is unreachable or unavailable."""
        self._failed_at[address] = time.monotonic()
        if self.leader == address:
            self.leader = None
        self._next += 1
        self._failed_at = {address: at for address, at in self._failed_at.items() if self.has_failed(address)}

    def update_leader(self, address: str) -> None:
        """Records a leader address reported by a node."""
        if not self._accepts(address):
            # It is unsafe to send credentials to the leader's address, so rely on the seed nodes to forward calls.
            self._follows = False
        elif self._follows and not self.has_failed(address):
            self.leader = address

    def cluster_at(self, address: str) -> str:
        """Returns the ID of the cluster that the node at `address` must belong to, or an empty string for a seed.

        A former member that lost its data may have bootstrapped a new cluster at a discovered address.
        """
        return "" if address in self.seeds else self._cluster_id

    def update_cluster(self, cluster_id: str) -> None:
        """Records the cluster ID that a node reported, unless it is empty.

        Discovered nodes reject calls for another cluster, so a different ID means that the cluster at a seed address
        was replaced. The addresses of the previous cluster are then discarded.
        """
        if not cluster_id:
            return
        if self._cluster_id not in ("", cluster_id):
            self._discovered, self.leader = (), None
        self._cluster_id = cluster_id

    def update_members(self, members: Iterable[str]) -> None:
        """Replaces the discovered addresses with those of the cluster's current members."""
        if not self._follows:
            return
        others = (member for member in members if member not in self.seeds and self._accepts(member))
        self._discovered = tuple(others)[:_DISCOVERED_MAX]

    def has_failed(self, address: str) -> bool:
        """Returns whether a call to `address` failed recently."""
        at = self._failed_at.get(address)
        return at is not None and time.monotonic() - at < _FAILURE_COOLDOWN_S
