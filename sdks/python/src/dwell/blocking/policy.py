"""Policies, which apply settings to queues and exchanges by name. Administrators only."""

from dwell import aio
from dwell.blocking.loop import blocking, blocking_chain


class Policy:
    """A handle to a policy, which may not exist yet. Created by `Client.policy`."""

    def __init__(self, inner: aio.Policy) -> None:
        self._inner = inner
        self.name = inner.name

    def __repr__(self) -> str:
        return f"<Policy {self.name}>"

    set = blocking_chain(aio.Policy.set)
    delete = blocking(aio.Policy.delete)
