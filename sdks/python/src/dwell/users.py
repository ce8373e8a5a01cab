"""Types that describe users and their permissions."""

from dataclasses import dataclass

from dwell.options import DEFAULT_NAMESPACE
from dwell.v1 import users_pb2


@dataclass(frozen=True, slots=True)
class UserInfo:
    """A description of a user. Each permission is a regular expression that must match a whole resource name."""

    name: str
    administrator: bool
    backup: bool
    """Whether the user can take backups without being an administrator."""
    has_password: bool
    configure: str
    """The pattern for resources that the user can declare, update and delete."""
    write: str
    """The pattern for resources that the user can publish to."""
    read: str
    """The pattern for queues that the user can consume and browse."""
    recall: str
    """A pattern selecting the queues in which the user can recall, reschedule, expire, retry and move messages."""
    view: str
    """The pattern for resources whose settings and counts the user can see."""
    browse: str
    """The pattern for resources whose messages the user can inspect without changing them."""


def user_info(user: users_pb2.User, namespace: str) -> UserInfo:
    """Converts a protobuf user to a `UserInfo` with the permissions for `namespace`."""
    may = user.permission if namespace == DEFAULT_NAMESPACE else user.namespaces[namespace]
    return UserInfo(
        name=user.name,
        administrator=user.administrator,
        backup=user.backup,
        has_password=user.has_password,
        configure=may.configure,
        write=may.write,
        read=may.read,
        recall=may.recall,
        view=may.view,
        browse=may.browse,
    )
