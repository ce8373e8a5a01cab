"""One user of the cluster, and what it may do. For administrators."""

from __future__ import annotations

from typing_extensions import Self

from dwell.options import DEFAULT_NAMESPACE
from dwell.users import permission
from dwell.v1 import users_pb2
from dwell.wire import methods
from dwell.wire.cluster import Effect
from dwell.wire.session import Session


class User:
    """A user by its name, whether it exists or not. Made by `Client.user`.

    What it may do is said by regular expressions, each for the whole name of a queue, exchange or schedule; an empty one
    allows nothing. `configure`: declare, change and delete; `write`: publish; `read`: consume, and look at messages;
    `recall`: recall, reschedule, expire and redrive messages, whoever published them. They hold in the client's namespace.
    """

    def __init__(self, session: Session, name: str) -> None:
        self._session = session
        self.name = name

    def __repr__(self) -> str:
        return f"<User {self.name}>"

    async def add(
        self,
        password: str = "",
        *,
        administrator: bool = False,
        configure: str = "",
        write: str = "",
        read: str = "",
        recall: str = "",
    ) -> Self:
        """Makes the user, who logs in by this password (8 to 1024 bytes; empty: not by one). An administrator may change the
        cluster and its users. Errors: `AlreadyExists`."""
        # The request has no field for a namespace: its permission could come to hold in `default`.
        is_default = self._session.cluster.namespace == DEFAULT_NAMESPACE
        request = users_pb2.AddUserRequest(
            user=self.name,
            password=password,
            administrator=administrator,
            permission=permission(configure, write, read, recall) if is_default else None,
        )
        await self._session.cluster.call(methods.ADD_USER, request, Effect.ONCE)
        if not is_default and (configure or write or read or recall):
            await self.permit(configure=configure, write=write, read=read, recall=recall)
        return self

    async def permit(self, *, configure: str = "", write: str = "", read: str = "", recall: str = "") -> None:
        """Says what it may do, instead of what it might before. Errors: `NotFound`."""
        allowed = permission(configure, write, read, recall)
        request = users_pb2.SetPermissionRequest(user=self.name, permission=allowed)
        await self._session.cluster.call(methods.SET_PERMISSION, request, Effect.SAME)

    async def set_password(self, password: str) -> None:
        """Gives it another password. Errors: `NotFound`."""
        request = users_pb2.SetPasswordRequest(user=self.name, password=password)
        await self._session.cluster.call(methods.SET_PASSWORD, request, Effect.SAME)

    async def remove(self) -> None:
        """Its schedules do not fire until somebody else declares them; all else that it declared stays. Errors: `NotFound`;
        `FailedPrecondition` if it is the last administrator."""
        request = users_pb2.RemoveUserRequest(user=self.name)
        await self._session.cluster.call(methods.REMOVE_USER, request, Effect.REMOVAL)
