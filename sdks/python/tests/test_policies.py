import pytest

import dwell


def test_a_policy_applies_until_it_is_deleted(client: dwell.Client, queue: dwell.Queue) -> None:
    policy = client.policy("short").set(f"^{queue.name}$", apply_to="queues", message_ttl="5s", overflow="drop_head")
    assert [(info.name, info.apply_to) for info in client.policies()] == [("short", "queues")]
    assert (queue.describe().policy, queue.describe().settings.message_ttl_ms) == ("short", 5000)
    with pytest.raises(dwell.NotFound):
        client.policy("short", operator=True).delete()
    policy.delete()
    assert (queue.describe().policy, queue.describe().settings.message_ttl_ms) == (None, 0)


def test_the_default_queue_type_can_be_changed(client: dwell.Client) -> None:
    assert client.default_queue_type() == "classic"
    client.set_default_queue_type("quorum")
    assert client.default_queue_type() == "quorum"
    client.set_default_queue_type("classic")
