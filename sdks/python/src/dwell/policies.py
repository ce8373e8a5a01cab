"""The description of a policy."""

from dataclasses import dataclass

from dwell.enums import word
from dwell.v1 import policies_pb2


@dataclass(frozen=True, slots=True)
class PolicyInfo:
    """A snapshot of a policy. See `Policy.set` for the meaning of the fields."""

    name: str
    pattern: str
    priority: int
    apply_to: str
    operator: bool
    settings: policies_pb2.PolicySettings
    """The settings in protobuf form. Use `HasField` to distinguish an unset limit from a limit of 0."""


def policy_info(policy: policies_pb2.Policy) -> PolicyInfo:
    """Converts a protobuf policy to a `PolicyInfo`."""
    return PolicyInfo(
        name=policy.name,
        pattern=policy.pattern,
        priority=policy.priority,
        apply_to=word(policies_pb2.PolicyTarget, policy.apply_to),
        operator=policy.operator,
        settings=policy.settings,
    )
