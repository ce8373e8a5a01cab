"""Revocation of tasks whose queue has no workers.

Celery relies on workers to remember revoked tasks. If a queue has no workers, the process that sends the revoke command
removes the tasks from the queue directly.
"""

from __future__ import annotations

from celery import current_app
from kombu.utils.json import loads

from dwell_celery.broker import Broker
from dwell_celery.envelope import OutgoingMessage


def recall_revoked(broker: Broker, exchange: str, outgoing: OutgoingMessage) -> None:
    """Recalls the revoked tasks if `outgoing` is a revoke command for all workers.

    The command does not name a queue, so all of the application's queues are checked.
    """
    if not exchange.endswith(".pidbox") or outgoing.content_type != "application/json":
        return
    match loads(outgoing.body):
        case {
            "method": "revoke",
            "destination": None,
            "pattern": None,
            "arguments": {"task_id": str() | list() as ids},
        }:
            for queue in list(current_app.amqp.queues):
                broker.recall_if_no_consumers(queue, [ids] if isinstance(ids, str) else ids)
