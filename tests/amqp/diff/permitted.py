"""The permitted differences from RabbitMQ.

Each exemption returns whether an operation might expose its difference. Such an operation is skipped on both brokers,
so the rest of the scenario can still be compared exactly.
"""

import math
import re
from pathlib import Path

from scenario import LONG_TTL_MS

DOCUMENT = Path(__file__).resolve().parents[3] / "docs/reference/amqp.md"


def exact_ttl(state, operation, moves):
    return any(move.ttl_ms < LONG_TTL_MS and state.queues[move.target].ready for move in moves)


def exact_quorum_limit(state, operation, moves):
    # Retained dead letters also count toward the limit, and a client cannot see their number.
    return any(
        queue.quorum and queue.rejects and (move.overflows or (queue.at_least_once and queue.capacity < math.inf))
        for move in moves
        for queue in [state.queues[move.target]]
    )


def quorum_order(state, operation, moves):
    for queue in (state.queues[move.target] for move in moves if move.cause == "requeue"):
        to_front = "x-delivery-limit" in queue.arguments or operation["op"] == "close"
        if queue.quorum and to_front and queue.has_requeued:
            return True
    overflowing = [move.target for move in moves if move.overflows]
    return any(
        overflowing.count(name) > 1 or (queue.ready and "x-max-length-bytes" in queue.arguments)
        for name, queue in state.queues.items()
        if name in overflowing and queue.quorum and "x-dead-letter-exchange" in queue.arguments
    )


def atomic_transactions(state, operation, moves):
    if operation["op"] == "commit":
        requeued = {move.target for move in moves if move.cause == "requeue" and state.queues[move.target].quorum}
        return any(move.cause == "publish" and (is_rejected(state, move) or move.target in requeued) for move in moves)
    return operation["op"] in ("bind", "unbind") and bool(state.transaction)


def exact_prefetch(state, operation, moves):
    return operation["op"] == "qos" and operation.get("shared") and operation["channel"] in state.get_channels


def bcc_history(state, operation, moves):
    headers = operation.get("headers", {})
    dead_letter_keys = {queue.arguments.get("x-dead-letter-routing-key") for queue in state.queues.values()}
    return not {operation.get("key"), *headers.get("CC", []), *dead_letter_keys}.isdisjoint(headers.get("BCC", []))


def at_least_once(state, operation, moves):
    if operation["op"] in ("bind", "unbind"):
        return any(state.queues[name].at_least_once for name in state.keys)
    return any(move.path and state.queues[move.path[-1]].at_least_once and is_rejected(state, move) for move in moves)


def republished_history(state, operation, moves):
    return any(move.cause == "automatic" and move.target in state.republished_deaths for move in moves)


def queue_arguments(state, operation, moves):
    arguments = operation.get("arguments", {})
    if arguments.get("x-queue-type") == "quorum":
        return "x-max-priority" in arguments or arguments.get("x-overflow") == "reject-publish-dlx"
    return "x-delivery-limit" in arguments or "x-dead-letter-strategy" in arguments


def poison_isolation(state, operation, moves):
    requeued = [state.queues[move.target] for move in moves if move.cause == "requeue"]
    is_shared = operation["op"] in ("close", "recover") and len(requeued) > 1
    return is_shared and any("x-delivery-limit" in queue.arguments for queue in requeued)


def is_rejected(state, move):
    return move.overflows and state.queues[move.target].rejects


EXEMPTIONS = {
    "exact-ttl": exact_ttl,
    "exact-quorum-limit": exact_quorum_limit,
    "quorum-order": quorum_order,
    "atomic-transactions": atomic_transactions,
    "exact-prefetch": exact_prefetch,
    "bcc-history": bcc_history,
    "at-least-once": at_least_once,
    "republished-history": republished_history,
    "queue-arguments": queue_arguments,
    "poison-isolation": poison_isolation,
}


def check_documentation(document, exemptions):
    """Exits unless the documentation lists exactly the exemptions."""
    section = document.read_text().partition("# Permitted differences\n")[2].partition("\n#")[0]
    documented = set(re.findall(r"^\| `([^`]+)` \|", section, re.MULTILINE))
    if unmatched := sorted(documented ^ exemptions.keys()):
        raise SystemExit(f'{unmatched} must be in both permitted.py and the "Permitted differences" of {document}')
