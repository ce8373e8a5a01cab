"""Helpers for the tests of RabbitMQ's management API."""

# The message counts of a queue after `fill`.
COUNTS = {"messages": 3, "messages_ready": 2, "messages_unacknowledged": 1, "messages_scheduled": 5}


def fill(api, queue):
    """Gives an empty queue a different number of messages in each state, and returns its name."""
    api.publish_all(queue, [{"body": "now"}] * 3 + [{"body": "later", "delay": "1d"}] * 5)
    assert len(api.receive(queue, wait="30s", lease_timeout="1h")) == 1
    return queue
