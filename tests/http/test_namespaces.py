"""Namespaces."""

from support import unique


def test_a_namespace_has_its_own_queues_and_quotas(api, queue):
    name = unique("namespace")
    for status in [201, 200]:
        api.put(f"/namespaces/{name}", {"quotas": {"queues": 1}}, status=status)
    assert api.get(f"/namespaces/{name}")["quotas"]["queues"] == 1
    assert {"default", name} <= {it["name"] for it in api.items("/namespaces", page_size=1)}

    api.put(f"/queues/{queue}", namespace=name, status=201)
    api.post(f"/queues/{queue}/messages", namespace=name)
    assert [it["counts"]["ready"] for it in api.items("/queues", namespace=name)] == [1]
    assert api.counts(queue) == {}
    api.fails(429, "resource_exhausted", "PUT", f"/queues/second?namespace={name}")

    api.delete(f"/namespaces/{name}", status=204)
    api.fails(404, "not_found", "DELETE", f"/namespaces/{name}")


def test_an_unknown_namespace_does_not_select_the_default(api, queue):
    for name in ["missing", "", "ü"]:
        api.fails(404, "not_found", "DELETE", f"/queues/{queue}?namespace={name}")
