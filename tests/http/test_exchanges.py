"""Exchanges and bindings."""

import pytest

from support import unique


@pytest.fixture
def topic(api):
    """The path of a topic exchange."""
    path = f"/exchanges/{unique('exchange')}"
    api.put(path, {"kind": "topic"}, status=201)
    return path


@pytest.mark.parametrize(
    "settings",
    [
        {"kind": "direct", "alternate": "other"},
        {"kind": "fanout", "internal": True},
        {"kind": "headers", "auto_delete": True},
        {"kind": "topic", "routes_when_due": True},
        {"kind": "consistent_hash", "hash_header": "tenant"},
    ],
)
def test_lifecycle(api, settings):
    path = f"/exchanges/{unique('exchange')}"
    api.put(path, settings, status=201)
    exchange = api.get(path)
    assert {name: value for name, value in exchange["settings"].items() if value} == settings
    api.put(path, exchange["settings"], status=200)
    assert exchange in api.items("/exchanges", page_size=1)
    api.fails(404, "not_found", "GET", path[:-1])
    api.delete(path, status=204)
    api.fails(404, "not_found", "GET", path)


def test_messages_follow_bindings(api, topic):
    queues = {api.new_queue() for _ in range(3)}
    for queue in queues:
        for status in [201, 200]:
            api.post(f"{topic}/bindings", {"queue": queue, "routing_key": "order.*"}, status=status)
    message = {"routing_key": "order.paid"}
    assert {copy["queue"] for copy in api.post(f"{topic}/messages", message)["copies"]} == queues
    for binding in api.items(f"{topic}/bindings", page_size=2):
        for existed in [True, False]:
            assert api.post(f"{topic}/unbind", binding) == {"existed": existed}
    api.fails(409, "unroutable", "POST", f"{topic}/messages", message)


def test_queue_full_means_that_no_copy_was_stored(api, topic, queue):
    full = api.new_queue(messages_max=1)
    api.publish(full)
    for name in [queue, full]:
        api.post(f"{topic}/bindings", {"queue": name, "routing_key": "#"})
    assert "0 scheduled, 1 ready" in api.fails(409, "queue_full", "POST", f"{topic}/messages")
    assert api.counts(queue) == {}


def test_a_delay_header_is_refused_instead_of_ignored(api, topic, queue):
    api.post(f"{topic}/bindings", {"queue": queue, "routing_key": "#"})
    message = {"headers": {"x-delay": "3600000"}}
    assert "`delay`" in api.fails(400, "invalid_argument", "POST", f"{topic}/messages", message)
    api.post(f"{topic}/messages", {**message, "delay": "1h"})
    assert api.counts(queue) == {"scheduled": 1}


def test_an_empty_name_does_not_select_the_default_exchange(api, queue):
    api.fails(400, "invalid_argument", "POST", "/exchanges//messages", {"routing_key": queue})
    api.fails(400, "invalid_argument", "GET", "/exchanges//bindings")
