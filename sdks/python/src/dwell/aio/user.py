"""User and permission management. Requires administrator access."""

from typing import Self

from dwell.v1 import methods, users_pb2
from dwell.wire.cluster import Idempotency
from dwell.wire.session import Session


class User:
    """A handle to a user, who may not exist yet. Created by `Client.user`.

    Each permission is a regular expression that must match the entire name of a queue, exchange or schedule in the
    client's namespace. An empty pattern allows nothing.

    - `configure`: declare, update and delete.
    - `write`: publish.
    - `read`: consume and browse.
    - `recall`: recall, reschedule, expire, retry and move messages from any publisher.

    The methods that change or remove the user return the IDs of the nodes that have not confirmed the change. Those
    nodes may honor the old access until they reach the leader again.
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
        backup: bool = False,
        configure: str = "",
        write: str = "",
        read: str = "",
        recall: str = "",
        view: str = "",
        browse: str = "",
    ) -> Self:
        """Creates the user.

        `password` must be 8 to 1024 bytes, or empty to disable password login. An administrator can manage the cluster
        and its users. `backup` allows taking backups, which contain all data, without being an administrator.

        Raises `AlreadyExists` if the user exists.
        """
        allowed = users_pb2.Permission(
            configure=configure, write=write, read=read, recall=recall, view=view, browse=browse
        )
        request = users_pb2.AddUserRequest(
            user=self.name,
            password=password,
            administrator=administrator,
            backup=backup,
            permission=allowed,
        )
        await self._session.cluster.call(methods.ADD_USER, request, Idempotency.NOT_IDEMPOTENT)
        return self

    async def set_permission(
        self,
        *,
        configure: str = "",
        write: str = "",
        read: str = "",
        recall: str = "",
        view: str = "",
        browse: str = "",
    ) -> list[int]:
        """Replaces the user's permissions. Raises `NotFound` if the user does not exist."""
        allowed = users_pb2.Permission(
            configure=configure, write=write, read=read, recall=recall, view=view, browse=browse
        )
        request = users_pb2.SetPermissionRequest(user=self.name, permission=allowed)
        result = await self._session.cluster.call(methods.SET_PERMISSION, request, Idempotency.IDEMPOTENT)
        return list(result.response.unconfirmed_node_ids)

    async def set_password(self, password: str) -> list[int]:
        """Changes the user's password. Raises `NotFound` if the user does not exist."""
        request = users_pb2.SetPasswordRequest(user=self.name, password=password)
        result = await self._session.cluster.call(methods.SET_PASSWORD, request, Idempotency.IDEMPOTENT)
        return list(result.response.unconfirmed_node_ids)

    async def remove(self) -> list[int]:
        """Removes the user.

        The user's schedules stop firing until another user declares them. Other resources are unaffected.

        Raises `NotFound` if the user does not exist, and `FailedPrecondition` if the user is the last administrator.
        """
        request = users_pb2.RemoveUserRequest(user=self.name)
        result = await self._session.cluster.call(methods.REMOVE_USER, request, Idempotency.IDEMPOTENT_DELETE)
        return list(result.response.unconfirmed_node_ids)
