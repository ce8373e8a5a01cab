"""Credentials and sessions."""

import base64
import contextlib
import json
import re
import select
import socket
import time

import pytest
import trustme
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from support import TIMEOUT, eventually
from support.node import ADMIN, Node


def log_in(node, credentials=ADMIN):
    """Returns a client that has a session cookie, and the CSRF header."""
    api, (user, password) = node.client(), credentials
    return api, {"X-CSRF-Token": api.post("/session", {"user": user, "password": password})["csrf_token"]}


def base64url(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def issue_token(key, lifetime):
    claims = {"iss": "issuer", "aud": "dwell", "sub": "worker", "exp": int(time.time()) + lifetime}
    content = ".".join(base64url(json.dumps(part).encode()) for part in [{"alg": "EdDSA"}, claims])
    return f"{content}.{base64url(key.sign(content.encode()))}"


def test_every_operation_requires_authentication(secure_node):
    api = secure_node.client()
    operations = [(method, path) for method, path in api.operations() if not path.startswith("/session/sso")]
    operations.remove(("POST", "/session"))
    operations.remove(("DELETE", "/session"))
    for method, path in operations:
        api.fails(401, "unauthenticated", method, re.sub(r"{\w+}", "1", path))
    assert api.request("HEAD", "/queues").status_code == 401


def test_single_sign_on_is_off_by_default_and_rejects_other_origins(secure_node):
    api = secure_node.client()
    assert api.get("/session/sso") == {"console_url": None}
    for path, body in [("/session/sso/start", None), ("/session/sso/finish", {"secret": "a", "query": "code=b"})]:
        api.fails(409, "failed_precondition", "POST", path, body)
        api.fails(403, "cross_origin", "POST", path, body, headers={"Origin": "https://other.example"})


def test_a_failed_login_does_not_reveal_whether_the_user_exists(secure_node):
    api = secure_node.client()
    known = api.fails(401, "unauthenticated", "POST", "/session", {"user": "admin", "password": "incorrect"})
    assert known == api.fails(401, "unauthenticated", "GET", "/queues", auth=("nobody", "incorrect"))
    assert not api.session.cookies


@pytest.mark.parametrize(("headers", "scheme"), [({}, "Basic"), ({"Sec-Fetch-Site": "same-origin"}, "Bearer")])
def test_browsers_get_no_password_dialog(secure_node, headers, scheme):
    assert (
        secure_node.client().request("GET", "/session", headers=headers).headers["WWW-Authenticate"].startswith(scheme)
    )


def test_an_open_node_needs_no_session(api):
    assert api.get("/session") == {"user": None, "administrator": True, "csrf_token": None}


def test_a_client_certificate_identifies_the_user(tmp_path):
    authority, ca_file, certificate = trustme.CA(), str(tmp_path / "clients.crt"), str(tmp_path / "client.pem")
    authority.cert_pem.write_to_path(ca_file)
    issued = authority.issue_cert("worker.example", common_name="worker")
    issued.private_key_and_cert_chain_pem.write_to_path(certificate)
    with Node(
        tmp_path, tls=True, users=True, client_tls_ca_file=ca_file, client_tls_certificate_required=False
    ) as node:
        queue = node.wait_until_ready().api.new_queue()
        node.cli("user", "add", "worker", "--no-password", "--write", queue)
        api = node.client()
        api.session.cert = certificate
        assert api.get("/session") == {"user": "worker", "administrator": False, "csrf_token": None}
        api.publish(queue)
        api.fails(403, "permission_denied", "POST", f"/queues/{queue}/receive")


def test_a_token_authenticates_requests_and_sessions(tmp_path):
    key, jwks_file = Ed25519PrivateKey.generate(), tmp_path / "jwks.json"
    public_key = {"kty": "OKP", "crv": "Ed25519", "x": base64url(key.public_key().public_bytes_raw())}
    jwks_file.write_text(json.dumps({"keys": [public_key]}))
    with Node(tmp_path, users=True, jwks_file=str(jwks_file), jwt_issuer="issuer", jwt_audience="dwell") as node:
        queue = node.wait_until_ready().api.new_queue()
        node.cli("user", "add", "worker", "--no-password", "--write", queue, "--read", queue)
        api, token = node.client(), issue_token(key, 3600)
        api.post(f"/queues/{queue}/messages", headers={"Authorization": f"Bearer {token}"})
        api.fails(401, "unauthenticated", "POST", "/session", {"token": issue_token(key, -3600)})
        assert api.post("/session", {"token": token})["user"] == "worker"
        assert api.counts(queue) == {"ready": 1}
        session = json.loads(node.cli("user", "session", "list", "--output=json"))
        api.post("/session", {"token": issue_token(key, 300)})
        current = json.loads(node.cli("user", "session", "list", "--output=json"))
        assert current["expires_at_ms"] < session["expires_at_ms"]
        public_key["x"] = base64url(Ed25519PrivateKey.generate().public_key().public_bytes_raw())
        jwks_file.write_text(json.dumps({"keys": [public_key]}))
        eventually(lambda: api.request("GET", "/session").status_code == 401)


def test_cookie_flags(secure_node):
    response = secure_node.client().request("POST", "/session", {"user": ADMIN[0], "password": ADMIN[1]})
    cookie, *flags = response.headers["Set-Cookie"].split("; ")
    assert cookie.startswith("__Host-")
    assert set(flags) == {"HttpOnly", "Secure", "SameSite=Strict", "Path=/"}


def test_every_write_in_a_session_requires_its_csrf_token(secure_node):
    (api, csrf), (_, foreign) = log_in(secure_node), log_in(secure_node)
    assert api.get("/session") == {"user": "admin", "administrator": True, "csrf_token": csrf["X-CSRF-Token"]}
    for method, path in api.operations():
        if method != "GET" and path != "/session" and not path.startswith("/session/sso"):
            for headers in [{}, foreign]:
                api.fails(403, "cross_origin", method, re.sub(r"{\w+}", "1", path), headers=headers)
    api.delete(f"/queues/{secure_node.api.new_queue()}", headers=csrf)


def test_logging_out_invalidates_the_cookie(secure_node):
    api, csrf = log_in(secure_node)
    cookies, sessions = api.session.cookies.get_dict(), secure_node.metric("dwell_api_sessions")
    assert secure_node.client().request("GET", "/queues", cookies=cookies).ok
    api.delete("/session", headers=csrf, status=204)
    assert not api.session.cookies
    api.fails(401, "unauthenticated", "GET", "/queues", cookies=cookies)
    assert secure_node.metric("dwell_api_sessions") == sessions - 1


@pytest.mark.parametrize(
    ("command", "status"), [("user set-password", 401), ("user remove", 401), ("user clear-permissions", 403)]
)
def test_revoking_access_affects_open_sessions(secure_node, command, status):
    queue = secure_node.api.new_queue()
    credentials = secure_node.add_user(read=queue)
    api, _ = log_in(secure_node, credentials)
    api.get(f"/queues/{queue}")
    secure_node.cli(*command.split(), credentials[0], stdin="another-password")
    eventually(lambda: api.request("GET", f"/queues/{queue}").status_code == status)


def connect(node, method, path, header):
    """Sends the head of a request on a new connection, and returns the connection."""
    connection = socket.create_connection(("127.0.0.1", node.port("api")))
    connection.sendall(f"{method} {path} HTTP/1.1\r\nHost: localhost\r\n{header}\r\n\r\n".encode())
    return connection


def test_guessing_does_not_affect_sessions_connections_or_other_users(tmp_path):
    waiting = "dwell_password_verifications_waiting"
    with Node(tmp_path, users=True) as node:
        other = node.wait_until_ready().add_user()
        cookies = log_in(node)[0].session.cookies.get_dict()
        logins = [base64.b64encode(f"admin:guess-{guess}".encode()).decode() for guess in range(100)]
        with contextlib.ExitStack() as stack:
            for login in logins:
                stack.enter_context(connect(node, "GET", "/api/overview", f"Authorization: Basic {login}"))
            eventually(lambda: node.metric(waiting) > 50)
        assert node.client().request("GET", "/queues", cookies=cookies).ok
        assert node.api.request("GET", "/queues").ok
        log_in(node, other)
        assert node.metric(waiting) > 0, "the guesses should not have gone first"


def test_a_trusted_proxy_names_the_client(tmp_path):
    def forwarded(address):
        return {"X-Forwarded-For": f"198.51.100.1, {address}"}

    with Node(tmp_path, users=True, trusted_proxies=["127.0.0.0/8"], connections_max=64) as node:
        node.wait_until_ready().api.put("/queues/audited", {}, headers=forwarded("192.0.2.1"), status=201)
        node.client().fails(401, "unauthenticated", "GET", "/queues", headers=forwarded("192.0.2.2"))
        eventually(lambda: '"192.0.2.1:0"' in node.log() and '"192.0.2.2"' in node.log())

        # Each of these logins waits for its body, and 16 are one client's share of the proxy's 32 connections.
        headers = "Content-Length: 9\r\nX-Forwarded-For: 192.0.2.2"
        with contextlib.ExitStack() as stack:
            stalled = [stack.enter_context(connect(node, "POST", "/api/v1/session", headers)) for _ in range(17)]
            [refused], _, _ = select.select(stalled, [], [], TIMEOUT)
            assert refused.recv(12) == b"HTTP/1.1 429"
            node.api.get("/queues", headers=forwarded("192.0.2.1"))


def test_secrets_are_absent_from_logs_and_metrics(tmp_path):
    with Node(tmp_path, users=True, log_level="info,dwell=trace,axum=trace,hyper=trace") as node:
        api, csrf = log_in(node.wait_until_ready())
        api.post(f"/queues/{node.api.new_queue()}/messages", {"body": "private-body"}, headers=csrf)
        for credentials in [{"user": "admin", "password": "private-typo"}, {"token": "private-token"}]:
            api.fails(401, "unauthenticated", "POST", "/session", credentials)
        output = node.monitoring.request("GET", "/metrics").text
        node.process.terminate()
        node.process.wait()
        output += node.log()
    assert "serving the web console" in output
    [cookie] = api.session.cookies.values()
    for secret in ["private-", ADMIN[1], base64.b64encode(":".join(ADMIN).encode()).decode(), cookie, *csrf.values()]:
        assert secret not in output
