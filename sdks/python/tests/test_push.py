"""Verifies pushed requests with the Standard Webhooks library."""

from base64 import b64decode, b64encode
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from standardwebhooks.webhooks import Webhook, WebhookVerificationError

import dwell

OLD, NEW, OTHER = ("whsec_" + b64encode(bytes([key]) * 32).decode() for key in range(3))


@pytest.mark.parametrize("body", [b"", b"text", b'{"a": 1}', b"\xff\x00"])
def test_either_secret_verifies_any_body_during_a_rotation(queue: dwell.Queue, body: bytes) -> None:
    requests: list[tuple[bytes, dict[str, str]]] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            requests.append((self.rfile.read(int(self.headers["content-length"])), dict(self.headers)))
            self.send_response(204)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        url = f"http://127.0.0.1:{server.server_port}"
        queue.update(push=dwell.PushSettings(url, secret=OLD.rstrip("=")))
        queue.update(push=dwell.PushSettings(url, secret=NEW, keep_previous_secret=True))
        # The new secret applies shortly after the update.
        while not requests or " " not in requests[-1][1]["webhook-signature"]:
            queue.publish(body, headers={"city": "Zürich"})
            server.handle_request()

    for secret in (OLD, NEW):
        envelope = Webhook(secret).verify(*requests[-1])
        assert (b64decode(envelope["body_base64"]), envelope["headers"]["city"]) == (body, "Zürich")
    with pytest.raises(WebhookVerificationError):
        Webhook(OTHER).verify(*requests[-1])
