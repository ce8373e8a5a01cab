"""The `Idempotency-Key` header on one node. `test_cluster.py` covers failover."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from support import unique


@pytest.fixture
def key():
    return {"Idempotency-Key": unique("key")}


def test_concurrent_retries_store_one_message(node, api, queue, key):
    def publish(_):
        return node.client().request("POST", f"/queues/{queue}/messages", {"delay": "1h"}, headers=key)

    with ThreadPoolExecutor(6) as pool:
        responses = list(pool.map(publish, range(6)))
    assert sorted((it.status_code, it.json()["duplicate"]) for it in responses) == [(200, True)] * 5 + [(201, False)]
    [stored] = api.items(f"/queues/{queue}/messages")
    assert {it.json()["copies"][0]["sequence"] for it in responses} == {stored["sequence"]}


@pytest.mark.parametrize(
    "change",
    [
        {"body": "x" * 5000 + "y" + "x" * 4999},
        {"delay": "1h"},
        {"headers": {"k": "v"}},
        {"id": "a"},
        {"group": "g"},
        {"ttl": "1h"},
    ],
)
def test_different_content_is_rejected(api, queue, key, change):
    path, message = f"/queues/{queue}/messages", {"body": "x" * 10_000}
    api.post(path, message, headers=key)
    api.fails(422, "idempotency_key_reused", "POST", path, message | change, headers=key)
    assert api.counts(queue) == {"ready": 1}


@pytest.mark.parametrize("action", ["recall", "expire", "reschedule"])
def test_a_mutation_is_replayed_only_for_the_same_request(api, queue, key, action):
    bodies = {name: {"id": "a"} for name in ["recall", "expire", "messages"]} | {
        "reschedule": {"id": "a", "delay": "1h"}
    }
    path, body = f"/queues/{queue}/{action}", bodies.pop(action)
    api.publish(queue, id="a")
    first = api.post(path, body, headers=key)
    api.publish(queue, id="a")
    assert api.post(path, body, headers=key) == first | {"duplicate": True}
    assert api.counts(queue)["ready"] == 1
    api.fails(422, "idempotency_key_reused", "POST", path, body | {"id": "b"}, headers=key)
    for other, body in bodies.items():
        api.fails(422, "idempotency_key_reused", "POST", f"/queues/{queue}/{other}", body, headers=key)


def test_a_batch_is_replayed(api, queue, key):
    batch = {"messages": [{"queue": queue}] * 2}
    first, second = (api.post("/messages", batch, headers=key)["results"] for _ in range(2))
    assert second == [result | {"duplicate": True} for result in first]
    assert api.counts(queue) == {"ready": 2}


@pytest.mark.parametrize(("action", "body"), [("messages", {}), ("recall", {"id": "a"})])
def test_a_request_for_a_missing_queue_can_be_retried(api, key, action, body):
    path = f"/queues/{unique('queue')}"
    api.fails(404, "not_found", "POST", f"{path}/{action}", body, headers=key)
    api.put(path)
    assert [api.post(f"{path}/{action}", body, headers=key)["duplicate"] for _ in range(2)] == [False, True]


def test_concurrent_retries_after_queue_full_store_one_message(node, api, key):
    queue = api.new_queue(messages_max=1)
    path = f"/queues/{queue}/messages"
    api.publish(queue)
    # The broker keeps the outcomes of a producer's last 256 requests.
    for _ in range(260):
        api.fails(409, "queue_full", "POST", path, headers=key)
    api.fails(422, "idempotency_key_reused", "POST", path, {"body": "other"}, headers=key)
    api.patch(f"/queues/{queue}", {"messages_max": None})
    with ThreadPoolExecutor(6) as pool:
        statuses = pool.map(lambda _: node.client().request("POST", path, headers=key).status_code, range(6))
    assert sorted(statuses) == [200] * 5 + [201]
    assert api.counts(queue) == {"ready": 2}


def test_retrying_a_rejected_publish_evicts_nothing_from_another_queue(api, key):
    exchange = unique("exchange")
    api.put(f"/exchanges/{exchange}", {"kind": "fanout"})
    queues = [api.new_queue(messages_max=1, overflow=overflow) for overflow in ["drop_head", "reject"]]
    for queue in queues:
        api.post(f"/exchanges/{exchange}/bindings", {"queue": queue})
        api.publish(queue)
    for _ in range(2):
        api.fails(409, "queue_full", "POST", f"/exchanges/{exchange}/messages", headers=key)
    assert [api.counts(queue) for queue in queues] == [{"ready": 1}] * 2


def test_a_partly_stored_batch_is_not_executed_again(api, queue, key):
    exchange = unique("exchange")
    api.put(f"/exchanges/{exchange}", {"kind": "fanout"})
    batch = {"messages": [{"queue": queue}, {"exchange": exchange}]}
    for _ in range(2):
        assert [it["outcome"] for it in api.post("/messages", batch, headers=key)["results"]] == [
            "stored",
            "unroutable",
        ]
    assert api.counts(queue) == {"ready": 1}


def test_an_invalid_request_does_not_use_up_the_key(api, queue, key):
    api.fails(400, "invalid_argument", "POST", f"/queues/{queue}/messages", {"priority": 256}, headers=key)
    api.post(f"/queues/{queue}/messages", headers=key, status=201)


def test_keys_are_scoped_to_the_user(secure_node):
    queue = secure_node.api.new_queue()
    longest = {"Idempotency-Key": queue.ljust(200, "k")}
    for api in [secure_node.api, secure_node.client(secure_node.add_user(write=queue))]:
        for status in [201, 200]:
            api.post(f"/queues/{queue}/messages", headers=longest, status=status)


@pytest.mark.parametrize("value", ["", "k" * 201, "ü", "a\tb"], ids=["empty", "long", "non-ascii", "tab"])
def test_invalid_keys(api, queue, value):
    headers = {"Idempotency-Key": value}
    assert "`Idempotency-Key`" in api.fails(
        400, "invalid_argument", "POST", f"/queues/{queue}/messages", headers=headers
    )
