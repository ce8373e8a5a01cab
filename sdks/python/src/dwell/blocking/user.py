"""Management of users and permissions. Administrators only."""

from dwell import aio
from dwell.blocking.loop import blocking, blocking_chain


class User:
    """A handle to a user, who may not exist yet. Created by `Client.user`.

    Each permission is a regular expression that must match the entire name of a queue, exchange or schedule in the
    client's namespace. An empty pattern allows nothing.

    - `configure`: declare, update and delete.
    - `write`: publish.
    - `read`: consume and browse.
    - `recall`: recall, reschedule, expire, retry and move messages from any publisher.
    """

    def __init__(self, inner: aio.User) -> None:
        self._inner = inner
        self.name = inner.name

    def __repr__(self) -> str:
        return f"<User {self.name}>"

    add = blocking_chain(aio.User.add)
    set_permission = blocking(aio.User.set_permission)
    set_password = blocking(aio.User.set_password)
    remove = blocking(aio.User.remove)
