"""Unit tests for node selection."""

from dwell.wire.directory import NodeDirectory


def directory(given: list[str]) -> NodeDirectory:
    return NodeDirectory(given, True, lambda address: not address.startswith("elsewhere"))


def test_leader_is_preferred_until_it_fails() -> None:
    nodes = directory(["a:1", "b:1", "c:1"])
    nodes.update_leader("b:1")
    assert nodes.candidates()[0] == "b:1"
    nodes.failed("b:1")
    assert nodes.candidates()[0] != "b:1"
    nodes.update_leader("b:1")
    assert nodes.leader is None, "a recently failed node must not be accepted as the leader"


def test_failed_nodes_are_retried_round_robin() -> None:
    nodes = directory(["a:1"])
    nodes.update_members(["a:1", "b:1", "c:1"])
    seen = set()
    for _ in range(3):
        seen.add(nodes.candidates()[0])
        nodes.failed(nodes.candidates()[0])
    assert seen == {"a:1", "b:1", "c:1"}
    assert nodes.candidates()[0] in seen


def test_addresses_of_a_replaced_cluster_are_discarded() -> None:
    nodes = directory(["a:1"])
    nodes.update_cluster("one")
    nodes.update_members(["b:1"])
    nodes.update_leader("b:1")
    nodes.update_cluster("")
    assert (nodes.candidates()[0], nodes.cluster_at("a:1"), nodes.cluster_at("b:1")) == ("b:1", "", "one")
    nodes.update_cluster("two")
    nodes.failed("a:1")
    assert (nodes.candidates()[0], nodes.cluster_at("b:1")) == ("a:1", "two")


def test_seeds_are_used_when_leader_is_unsafe_for_credentials() -> None:
    nodes = directory(["a:1"])
    nodes.update_members(["a:1", "elsewhere:1"])
    nodes.update_leader("elsewhere:1")
    nodes.failed("a:1")
    assert nodes.candidates() == ["a:1"]
