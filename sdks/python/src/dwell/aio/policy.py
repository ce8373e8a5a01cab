"""Policies, which apply settings to queues and exchanges by name. Administrators only."""

from typing import Any, Literal, Self

from dwell.enums import number
from dwell.times import Duration, milliseconds
from dwell.v1 import methods, policies_pb2, queues_pb2
from dwell.wire.cluster import Idempotency
from dwell.wire.session import Session


class Policy:
    """A handle to a policy, which may not exist yet. Created by `Client.policy`."""

    def __init__(self, session: Session, name: str, *, operator: bool) -> None:
        self._session = session
        self._operator = operator
        self.name = name

    def __repr__(self) -> str:
        return f"<Policy {self.name}>"

    async def set(
        self,
        pattern: str,
        *,
        priority: int = 0,
        apply_to: Literal["all", "queues", "classic_queues", "quorum_queues", "exchanges"] = "all",
        message_ttl: Duration | None = None,
        idle_ttl: Duration | None = None,
        messages_max: int | None = None,
        ready_bytes_max: int | None = None,
        overflow: Literal["drop_head", "reject_publish", "reject_publish_dlx"] | None = None,
        dead_letter_exchange: str | None = None,
        dead_letter_routing_key: str | None = None,
        dead_letter_strategy: Literal["at_least_once", "at_most_once"] | None = None,
        delivery_limit: int | None = None,
        default_delivery_limit: int | None = None,
        work_timeout: Duration | None = None,
        alternate_exchange: str | None = None,
    ) -> Self:
        """Creates or replaces the policy. It applies to existing and future queues and exchanges.

        `pattern` is a regular expression that can match any part of a name. Only the matching policy with the highest
        `priority` applies. A limit of 0 does not mean unlimited. See docs/concepts/policies.md for the settings.

        Raises `InvalidArgument` if the pattern or a setting is invalid.
        """
        settings = policies_pb2.PolicySettings(
            message_ttl_ms=None if message_ttl is None else milliseconds(message_ttl, "message_ttl"),
            idle_ttl_ms=None if idle_ttl is None else milliseconds(idle_ttl, "idle_ttl"),
            messages_max=messages_max,
            ready_bytes_max=ready_bytes_max,
            overflow=_enum(queues_pb2.AmqpOverflow, overflow, "overflow"),
            dead_letter_exchange=dead_letter_exchange,
            dead_letter_routing_key=dead_letter_routing_key,
            dead_letter_strategy=_enum(queues_pb2.DeadLetterStrategy, dead_letter_strategy, "dead_letter_strategy"),
            delivery_limit=delivery_limit,
            default_delivery_limit=default_delivery_limit,
            work_timeout_ms=None if work_timeout is None else milliseconds(work_timeout, "work_timeout"),
            alternate_exchange=alternate_exchange,
        )
        policy = policies_pb2.Policy(
            name=self.name,
            pattern=pattern,
            priority=priority,
            apply_to=_enum(policies_pb2.PolicyTarget, apply_to, "apply_to"),
            settings=settings,
            operator=self._operator,
        )
        request = policies_pb2.SetPolicyRequest(policy=policy)
        await self._session.cluster.call(methods.SET_POLICY, request, Idempotency.IDEMPOTENT_CREATE)
        return self

    async def delete(self) -> None:
        """Deletes the policy. Raises `NotFound` if it does not exist."""
        request = policies_pb2.DeletePolicyRequest(policy=self.name, operator=self._operator)
        await self._session.cluster.call(methods.DELETE_POLICY, request, Idempotency.IDEMPOTENT_DELETE)


def _enum(enumeration: Any, word: str | None, parameter: str) -> Any:
    return None if word is None else number(enumeration, word, parameter)
