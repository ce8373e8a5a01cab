"""The permitted differences from RabbitMQ in AMQP 1.0.

Each rule returns whether it explains one field that differs. The rest of the operation is still compared exactly.
"""

import json
from dataclasses import dataclass
from pathlib import Path
from uuid import UUID

from proton import int32, ubyte, uint, ushort

from amqp1.messages import converted_body

DOCUMENT = Path(__file__).resolve().parents[4] / "docs/reference/amqp1.md"
RESOURCE_LIMIT = "amqp:resource-limit-exceeded"


@dataclass
class Mismatch:
    operation: dict
    name: str
    rabbitmq: object
    dwell: object
    sent: dict  # The operation that published the delivered message.
    settlements: list  # The earlier operations that ended a delivery of that message, in any queue.
    queue: str
    is_quorum: bool
    has_delivery_limit: bool
    is_dead_letter: bool
    returned: set  # The labels of the messages that were delivered from the queue before.

    def is_reply(self, rabbitmq, dwell):
        return (self.name, self.rabbitmq, self.dwell) == ("replies", rabbitmq, dwell)

    def crosses(self, publish):
        """Returns whether the message came from this kind of publish, and is received in the other protocol."""
        return self.sent.get("op") == publish and (self.operation["op"] == "get_091") == (publish == "publish")


def node_name(it):
    return (it.name, it.dwell) == ("reply.leader", "dwell") or (
        it.name == "reply.replicas" and it.dwell == (*it.rabbitmq[:2], ["dwell"])
    )


def error_status(it):
    body = it.operation.get("body")
    match it.operation.get("method"):
        case "POST":
            return it.is_reply(["400"], ["404"])
        case "PUT" if body and body.get("exclusive"):
            return it.is_reply(["400"], ["409"])
        case "PUT":
            return it.operation["path"][1].endswith("q8") and it.is_reply(["409"], ["400"])
    return False


def address_error(it):
    match it.operation.get("address"):
        case "/exchanges/amq.default/a":
            condition = "amqp:not-found"
        case str():
            condition = "amqp:invalid-field"
        case _:
            return False
    refusals = [["detach amqp:invalid-field"], ["detach amqp:not-found"], ["rejected amqp:precondition-failed"]]
    refusals += [["detach amqp:precondition-failed"]]
    return any(it.is_reply(refusal, [f"{refusal[0].split()[0]} {condition}"]) for refusal in refusals)


def full_queue(it):
    if it.operation.get("settled"):
        return it.is_reply(None, [f"detach {RESOURCE_LIMIT}"])
    return it.is_reply(["rejected"], [f"rejected {RESOURCE_LIMIT}"])


def deleted_target(it):
    if it.name == "replies" and it.operation.get("method") == "DELETE" and it.dwell == ["200"]:
        return it.rabbitmq[0] == "200" and set(it.rabbitmq[1:]) == {"detach amqp:resource-deleted"}
    if not it.operation.get("after_deletion") or it.operation.get("anonymous"):
        return False
    if it.operation.get("address")[0] == "queues":
        return it.is_reply(["detach amqp:not-found"], None if it.operation.get("settled") else ["released"])
    return it.is_reply(["released", "detach amqp:not-found"], ["rejected amqp:not-found"])


def binding_integers(it):
    def is_narrow(arguments):
        return any(isinstance(value, int32) for value in arguments.values())

    return it.name == "bindings" and it.rabbitmq == [each for each in it.dwell if not is_narrow(each)]


def quorum_order(it):
    if it.name != "deliveries" or not it.is_quorum or len(it.rabbitmq or []) != len(it.dwell or []):
        return False
    pairs = [pair for pair in zip(it.rabbitmq, it.dwell, strict=True) if pair[0] != pair[1]]
    first_rabbitmq, first_dwell = (int(label.removeprefix("m")) for label in pairs[0])
    return first_dwell < first_rabbitmq and all(it.returned.issuperset(pair) for pair in pairs)


def default_delivery_limit(it):
    if it.name != "deliveries" or not it.is_quorum or it.has_delivery_limit:
        return False
    if len(it.rabbitmq or []) != len(it.dwell or []):
        return False
    return next(theirs for theirs, ours in zip(it.rabbitmq, it.dwell, strict=True) if theirs != ours) in it.returned


def dead_letter_header(it):
    if not it.is_dead_letter:
        return False
    if it.name == "header.ttl":
        return it.crosses("publish_091") and it.dwell is None
    return it.name == "header.first_acquirer" and it.dwell and all(each["queue"] != it.queue for each in it.settlements)


def death_count(it):
    return it.name == "headers.x-death-count" and it.is_dead_letter and it.dwell == "1"


def wide_integers(it):
    is_header = it.name.startswith("headers." if it.crosses("publish") else "annotations.")
    if not is_header or it.rabbitmq is None or it.rabbitmq != it.dwell:
        return False
    name = it.name.partition(".")[2]
    sent = (it.sent.get("annotations", {}) | it.sent.get("headers", {})).get(name)
    return isinstance(sent, ubyte | ushort | uint) or (it.crosses("publish_091") and isinstance(sent, list | dict))


def always_durable(it):
    if it.name == "basic.delivery_mode":
        return it.crosses("publish") and it.dwell == 2
    return it.name == "header.durable" and it.dwell is True


def failed_attempts(it):
    requeues = [each for each in it.settlements if each["queue"] == it.queue and each["op"] == "settle"]
    # On a stopped link, Dwell may take a release for a part of closing the consumer.
    certain = [each for each in requeues if each.get("delivery_failed") or not each["is_stopped"]]
    if it.name == "header.delivery_count":
        return it.dwell in range(len(certain), len(requeues) + 1)
    if it.name.endswith(".x-delivery-count"):
        return (it.dwell or 0) in range(len(certain), len(requeues) + 1)
    return False


def outcome_annotations(it):
    names = {name for each in it.settlements for name in each.get("annotations", {})}
    return it.name.partition(".")[2] in names and it.dwell is None


def body_text(it):
    if not it.crosses("publish"):
        return False
    kind, _ = it.sent["body"]
    if it.name == "basic.content_type":
        return kind == "string" and it.rabbitmq is None and it.dwell == "text/plain; charset=utf-8"
    if it.name == "basic.type":
        return kind in ("string", "binary", "null") and it.dwell is None
    return it.name == "body" and not kind.startswith("data") and it.dwell == converted_body(it.sent)


def id_text(it):
    if not it.crosses("publish"):
        return False
    section, _, name = it.name.partition(".")
    match section, it.sent.get("properties", {}).get(name.removeprefix("x-").replace("-", "_")):
        case "basic", UUID() as sent:
            return it.dwell == str(sent)
        case "basic", bytes() as sent:
            return it.dwell == (sent.decode() if sent.isascii() else sent.hex())
        case "headers", bytes():
            return it.dwell is None
    return False


def all_headers(it):
    section, _, name = it.name.partition(".")
    if not it.crosses("publish_091") or section != "application" or it.rabbitmq is not None:
        return False
    sent = it.sent.get("headers", {}).get(name)
    if isinstance(sent, list | dict):
        return it.dwell == json.dumps(sent, separators=(",", ":"))
    return name.startswith("x-") and it.dwell == sent


RULES = {
    "node-name": node_name,
    "error-status": error_status,
    "address-error": address_error,
    "full-queue": full_queue,
    "deleted-target": deleted_target,
    "binding-integers": binding_integers,
    "quorum-order": quorum_order,
    "default-delivery-limit": default_delivery_limit,
    "dead-letter-header": dead_letter_header,
    "death-count": death_count,
    "wide-integers": wide_integers,
    "always-durable": always_durable,
    "failed-attempts": failed_attempts,
    "outcome-annotations": outcome_annotations,
    "body-text": body_text,
    "id-text": id_text,
    "all-headers": all_headers,
}
# After one of these, the brokers hold different messages, so the scenario ends.
FINAL_RULES = {"quorum-order", "default-delivery-limit"}
