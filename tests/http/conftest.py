"""Fixtures for the black-box tests of the HTTP API. Run them with `make -C tests http`."""

from contextlib import ExitStack

import pytest

from support.node import Node


@pytest.fixture(scope="session")
def node(tmp_path_factory):
    """A shared node without users or TLS."""
    with Node(tmp_path_factory.mktemp("open"), api_allowed_hosts=["dwell.example"]) as node:
        yield node.wait_until_ready()


@pytest.fixture(scope="session")
def secure_node(tmp_path_factory):
    """A shared node with users and TLS. Its `api` authenticates as the administrator."""
    with Node(tmp_path_factory.mktemp("secure"), tls=True, users=True) as node:
        yield node.wait_until_ready()


@pytest.fixture
def own_node(tmp_path):
    """An empty node without users or TLS, which the test may stop."""
    with Node(tmp_path / "node") as node:
        yield node.wait_until_ready()


@pytest.fixture
def cluster(tmp_path, request):
    """Three nodes by ID, which the test may stop. An indirect parameter holds their settings."""
    settings = getattr(request, "param", {})
    nodes = {node_id: Node(tmp_path / str(node_id), node_id=node_id, **settings) for node_id in [1, 2, 3]}
    members = [f"--member={key}={node.address('peer')},{node.address('client')}" for key, node in nodes.items()]
    with ExitStack() as stack:
        for node in nodes.values():
            node.arguments = [*members, f"--cluster-id-file={node.directory}/cluster-id"]
            stack.enter_context(node)
        yield {node_id: node.wait_until_ready() for node_id, node in nodes.items()}


@pytest.fixture
def api(node):
    """A client for `/api/v1` on the shared open node."""
    return node.client()


@pytest.fixture
def queue(api):
    """The name of an empty queue on the shared open node."""
    return api.new_queue()
