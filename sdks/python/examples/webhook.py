"""Receives pushed messages on PORT (8000), and verifies them with WEBHOOK_SECRET. Needs `pip install standardwebhooks`."""

import os
from base64 import b64decode
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from standardwebhooks.webhooks import Webhook, WebhookVerificationError

secret = os.environ["WEBHOOK_SECRET"]


def verify(payload: bytes, headers: dict[str, str]) -> bytes:
    envelope = Webhook(secret).verify(payload, headers)
    return b64decode(envelope["body_base64"])


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        payload = self.rfile.read(int(self.headers["content-length"]))
        try:
            body = verify(payload, dict(self.headers))
        except WebhookVerificationError:
            self.send_response(401)
        else:
            print("received", body.decode(errors="replace"))
            self.send_response(204)
        self.end_headers()


with ThreadingHTTPServer(("127.0.0.1", int(os.environ.get("PORT", "8000"))), Handler) as server:
    print(f"http://127.0.0.1:{server.server_port}/hooks")
    server.serve_forever()
