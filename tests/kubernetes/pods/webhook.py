"""Accepts one request from a push queue, and prints its body."""

from http.server import BaseHTTPRequestHandler, HTTPServer


class Webhook(BaseHTTPRequestHandler):
    def do_POST(self):
        print(self.rfile.read(int(self.headers["Content-Length"])).decode())
        self.send_response(204)
        self.end_headers()


HTTPServer(("", 8080), Webhook).handle_request()
