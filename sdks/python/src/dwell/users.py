"""What users may do."""

from __future__ import annotations

from dataclasses import dataclass

from dwell.options import DEFAULT_NAMESPACE
from dwell.v1 import users_pb2


@dataclass(frozen=True, slots=True)
class UserInfo:
    """A user, as it was when it was asked for."""

    name: str
    administrator: bool
    has_password: bool
    configure: str
    """What it may declare, change and delete, as `write` and the others a regular expression for whole names."""
    write: str
    """Where it may publish."""
    read: str
    """Where it may consume, and look at messages."""
    recall: str
    """Where it may recall, reschedule, expire and redrive messages."""


def permission(configure: str, write: str, read: str, recall: str) -> users_pb2.Permission:
    """As the API has it."""
    return users_pb2.Permission(configure=configure, write=write, read=read, recall=recall)


def user_info(user: users_pb2.User, namespace: str) -> UserInfo:
    """From the answer of a server."""
    may = user.permission if namespace == DEFAULT_NAMESPACE else user.namespaces[namespace]
    return UserInfo(
        name=user.name,
        administrator=user.administrator,
        has_password=user.has_password,
        configure=may.configure,
        write=may.write,
        read=may.read,
        # Before recalling had a pattern of its own it went with publishing.
        recall=may.recall if may.HasField("recall") else may.write,
    )
