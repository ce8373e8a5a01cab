"""Listening, shutdown and metrics."""

import base64
import socket
from contextlib import ExitStack

import pytest

from support import TIMEOUT, eventually
from support.api import Api
from support.node import ADMIN, Node


def connect(node):
    return socket.create_connection(("127.0.0.1", node.port("api")), TIMEOUT)


def announce_body(connection, path, length, auth=ADMIN):
    """Sends the head of a POST request, and returns the response stream."""
    headers = {"Host": "localhost", "Expect": "100-continue", "Content-Type": "application/json"}
    headers |= {
        "Content-Length": length,
        "Authorization": f"Basic {base64.b64encode(':'.join(auth).encode()).decode()}",
    }
    lines = [f"POST /api/v1{path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
    connection.sendall("\r\n".join(lines).encode())
    return connection.makefile("rb")


def start_long_poll(connection, queue):
    """Sends a request, and returns the response stream once the server is handling it."""
    body = b'{"wait": "60s"}'
    response = announce_body(connection, f"/queues/{queue}/receive", len(body))
    assert response.readline() + response.readline() == b"HTTP/1.1 100 Continue\r\n\r\n"
    connection.sendall(body)
    return response


def test_a_response_announces_the_close_if_the_body_was_not_read(api, queue):
    refused = api.request("POST", "/exchanges//messages", {"routing_key": queue})
    assert (refused.status_code, refused.headers.get("Connection")) == (400, "close")

    for method, json in [("POST", {"body": "read"}), ("POST", {"delay": "invalid"}), ("GET", None)]:
        assert "Connection" not in api.request(method, f"/queues/{queue}/messages", json).headers


def test_shutdown_answers_long_polls_and_closes_idle_connections(tmp_path):
    with Node(tmp_path, shutdown_timeout_ms="1h") as node, ExitStack() as stack:
        # This client keeps its connection open.
        queue = node.wait_until_ready().api.new_queue()
        unused, polling = (stack.enter_context(connect(node)) for _ in range(2))
        response = stack.enter_context(start_long_poll(polling, queue))
        node.api.counts(queue)
        node.process.terminate()
        assert node.process.wait(TIMEOUT / 2) == 0
        assert response.readline().split()[1] == b"503"
        assert unused.recv(1) == b""


def test_an_abandoned_long_poll_takes_no_message(own_node):
    queue = own_node.api.new_queue(lease_timeout="1h")
    with connect(own_node) as connection, start_long_poll(connection, queue):
        own_node.api.counts(queue)
    eventually(lambda: own_node.metric('dwell_connections{port="api"}') == 1)
    own_node.api.publish(queue)
    assert len(own_node.api.receive(queue, wait="30s")) == 1


def test_unfinished_uploads_use_only_their_users_share_of_memory(tmp_path):
    with Node(tmp_path, users=True, memory_limit_bytes=2 << 30) as node, ExitStack() as stack:
        queue = node.wait_until_ready().api.new_queue()
        user = node.add_user(write=queue)

        def start_upload():
            with announce_body(stack.enter_context(connect(node)), "/messages", 16 << 20, user) as response:
                return int(response.readline().split()[1])

        assert start_upload() == 100
        assert 429 in (start_upload() for _ in range(50))
        node.api.publish(queue, body="x" * 100_000)
        stack.close()
        eventually(lambda: start_upload() == 100)


def test_requests_are_counted(node, api):
    samples = ['dwell_api_requests_total{status="404"}', "dwell_api_request_duration_seconds_count"]
    before = [node.metric(sample) for sample in samples]
    api.fails(404, "not_found", "GET", "/queues/missing")
    assert [node.metric(sample) - 1 for sample in samples] == before


def test_the_api_and_monitoring_use_separate_ports(node):
    for path in ["/api/v1/queues", "/api/v1/openapi.json", "/api/overview", "/console.js"]:
        assert node.monitoring.request("GET", path).status_code == 404
    for path in ["/metrics", "/healthz", "/readyz"]:
        assert node.client(prefix="").request("GET", path).status_code == 404


def test_plaintext_on_the_tls_port_gets_an_explanation(secure_node):
    response = Api(f"http://{secure_node.address('api')}").request("GET", "/api/v1/queues")
    assert response.status_code == 400
    assert "https://" in response.text


@pytest.mark.parametrize("protection", [{}, {"tls": True}, {"users": True}])
def test_listening_beyond_loopback_requires_tls_and_users(tmp_path, protection):
    with Node(tmp_path, api_address="0.0.0.0:0", allow_insecure=True, **protection) as node:
        assert node.process.wait(TIMEOUT) != 0
        assert "can be reached from other machines" in node.log()
        assert "api_address" in node.log()


def test_a_development_container_can_listen_beyond_loopback(tmp_path):
    with Node(tmp_path, api_address="0.0.0.0:0", api_allow_insecure=True) as node:
        eventually(lambda: "serving the web console" in node.log())
        assert "publish this port only on 127.0.0.1" in node.log()


def test_the_api_can_be_disabled(tmp_path):
    with Node(tmp_path, api_enabled=False) as node, pytest.raises(ConnectionRefusedError):
        connect(node.wait_until_ready())
