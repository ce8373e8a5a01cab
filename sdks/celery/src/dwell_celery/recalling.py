"""Tasks that are revoked while no worker consumes their queue. Nobody would remember that, so who revokes recalls them."""

from __future__ import annotations

from celery import current_app
from kombu.utils.json import loads

from dwell_celery.broker import Broker
from dwell_celery.envelope import Letter


def recall_revoked(broker: Broker, exchange: str, letter: Letter) -> None:
    """If the letter tells all workers to revoke tasks. It names no queue: those of the application are looked at."""
    if not exchange.endswith(".pidbox") or letter.content_type != "application/json":
        return
    match loads(letter.body):
        case {
            "method": "revoke",
            "destination": None,
            "pattern": None,
            "arguments": {"task_id": str() | list() as ids},
        }:
            for queue in list(current_app.amqp.queues):
                broker.recall_unheard(queue, [ids] if isinstance(ids, str) else ids)
