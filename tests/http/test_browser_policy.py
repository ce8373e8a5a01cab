"""The checks that keep other web pages from using a node that has no users."""

import pytest

from support.node import Node


@pytest.mark.parametrize("host", ["localhost", "LOCALHOST:80", "[::1]:1", "192.0.2.1", "Dwell.Example:8443"])
def test_allowed_hosts(api, queue, host):
    headers = {"Host": host, "Origin": f"http://{host}", "Sec-Fetch-Site": "same-origin"}
    api.post(f"/queues/{queue}/messages", headers=headers, status=201)


@pytest.mark.parametrize("host", ["other.example", "localhost.example", "127.0.0.1.example", "a.dwell.example"])
def test_other_hosts_are_rejected(node, host):
    for path in ["/", "/api/v1/queues", "/api/v1/openapi.json", "/api/overview"]:
        assert "api_allowed_hosts" in node.client(prefix="").fails(
            403, "unknown_host", "GET", path, headers={"Host": host}
        )


@pytest.mark.parametrize(
    "headers",
    [
        {"Origin": "http://other.example"},
        {"Origin": "http://127.0.0.1:1"},
        {"Origin": "http://127.0.0.1"},
        {"Origin": "null"},
        {"Sec-Fetch-Site": "cross-site"},
        {"Sec-Fetch-Site": "same-site"},
    ],
)
def test_other_origins_can_only_link_to_pages(node, api, queue, headers):
    for method in ["GET", "POST", "OPTIONS"]:
        for path in [f"/queues/{queue}/messages", "/session"]:
            api.fails(403, "cross_origin", method, path, headers=headers)
    assert api.counts(queue) == {}
    root = node.client(prefix="")
    assert root.request("GET", "/api/overview", headers=headers).status_code == 403
    assert root.request("GET", "/queues", headers=headers).status_code == 200


def test_a_plaintext_origin_is_foreign_to_a_tls_node(secure_node):
    secure_node.api.get("/queues", headers={"Origin": secure_node.url})
    secure_node.api.fails(
        403, "cross_origin", "GET", "/queues", headers={"Origin": f"http://{secure_node.address('api')}"}
    )


@pytest.mark.parametrize("path", ["/", "/console.js", "/favicon.svg", "/api/v1/queues", "/api/v1/unknown"])
def test_security_headers(node, path):
    headers = node.client(prefix="").request("GET", path, headers={"Origin": node.url}).headers
    policy = dict(directive.split(maxsplit=1) for directive in headers["Content-Security-Policy"].split(";"))
    assert policy["default-src"] == policy["frame-ancestors"] == policy["base-uri"] == "'none'"
    assert policy["script-src"] == policy["style-src"] == policy["connect-src"] == "'self'"
    assert headers["X-Content-Type-Options"] == "nosniff"
    assert headers["Cache-Control"] == ("no-store" if path.startswith("/api") else "no-cache")
    assert "Access-Control-Allow-Origin" not in headers


@pytest.mark.parametrize(("host", "status"), [("other.example", 403), ("dwell.example", 200), ("localhost:1", 200)])
def test_a_local_metrics_port_checks_the_host(node, host, status):
    assert node.monitoring.request("GET", "/metrics", headers={"Host": host}).status_code == status


def test_the_metrics_port_of_a_development_container_checks_the_host(tmp_path):
    node = Node(tmp_path, api_allow_insecure=True)
    node.settings["http_address"] = f"0.0.0.0:{node.port('http')}"
    with node:
        response = node.wait_until_ready().monitoring.request("GET", "/metrics", headers={"Host": "other.example"})
        assert response.status_code == 403


def test_tls_responses_require_https(node, secure_node):
    def policy(node, host):
        return node.client().request("GET", "/queues", headers={"Host": host}).headers.get("Strict-Transport-Security")

    assert policy(secure_node, "dwell.example") == "max-age=31536000"
    assert not policy(secure_node, "localhost")
    assert not policy(node, "dwell.example")
