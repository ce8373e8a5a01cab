"""Publishes and consumes delayed messages, and accounts for each. Controlled over HTTP by support/traffic.py.

Usage: traffic.py QUEUE_PREFIX LIBRARY/NAMESPACE...
"""

import itertools
import json
import logging
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

import pika
from connections import connect_pika, connect_sdk

INTERVAL_SECONDS = 0.1
SHORT_DELAY_MS, LONG_DELAY_MS = 1000, 5000
# The server's clock has a resolution of one millisecond.
TOLERANCE_SECONDS = 0.001

may_publish, may_consume = threading.Event(), threading.Event()


class Ledger:
    """The record of one client. All times come from this pod's monotonic clock."""

    def __init__(self):
        self.lock = threading.Lock()
        self.due = []
        self.confirmed, self.received = set(), set()
        self.early = self.duplicates = 0
        self.publishing = False
        self.last = dict.fromkeys(("confirm", "delivery"), time.monotonic())
        self.longest_gap = 0
        self.errors = []

    def publish(self, send):
        """Calls `send(body, delay_ms)` at a steady rate until publishing is paused."""
        self.publishing = True
        try:
            for tick in itertools.takewhile(lambda _: may_publish.is_set(), itertools.count()):
                for delay_ms in [SHORT_DELAY_MS] if tick % 10 else [SHORT_DELAY_MS, LONG_DELAY_MS]:
                    number = len(self.due)
                    self.due.append(time.monotonic() + delay_ms / 1000)
                    send(str(number), delay_ms)
                    with self.lock:
                        self.confirmed.add(number)
                        self._progress("confirm")
                time.sleep(INTERVAL_SECONDS)
        finally:
            self.publishing = False

    def receive(self, body):
        number = int(body)
        with self.lock:
            if (early := self.due[number] - time.monotonic()) > TOLERANCE_SECONDS:
                logging.error("message %d arrived %.3f s early", number, early)
                self.early += 1
            self.duplicates += number in self.received
            self.received.add(number)
            self._progress("delivery")

    def fail(self, error):
        logging.warning("%r", error)
        with self.lock:
            self.errors.append(repr(error))

    def report(self, reset):
        """Returns the totals, with the errors and the longest pause since the last reset."""
        with self.lock:
            gap = max(self.longest_gap, time.monotonic() - min(self.last.values()))
            report = {
                "confirmed": len(self.confirmed),
                "received": len(self.received),
                "missing": len(self.confirmed - self.received),
                "early": self.early,
                "duplicates": self.duplicates,
                "publishing": self.publishing,
                "pause": round(max(gap - INTERVAL_SECONDS, 0), 3),
                "errors": sorted(set(self.errors)),
            }
            if reset:
                self.longest_gap, self.errors = 0, []
            return report

    def _progress(self, kind):
        now = time.monotonic()
        self.longest_gap = max(self.longest_gap, now - self.last[kind])
        self.last[kind] = now


def publish_sdk(ledger, namespace, name):
    with connect_sdk(namespace) as client:
        queue = client.queue(name).declare()
        ledger.publish(lambda body, delay_ms: queue.publish(body, delay=f"{delay_ms}ms"))


def consume_sdk(ledger, namespace, name):
    with connect_sdk(namespace) as client, client.queue(name).declare().consume() as consumer:
        for message in consumer:
            if not may_consume.is_set():
                return
            with message:
                ledger.receive(message.text())


def publish_pika(ledger, _namespace, name):
    with connect_pika() as connection:
        channel = connection.channel()
        channel.exchange_declare("delayed", "x-delayed-message", durable=True, arguments={"x-delayed-type": "direct"})
        channel.queue_declare(name, durable=True)
        channel.queue_bind(name, "delayed", name)
        channel.confirm_delivery()

        def send(body, delay_ms):
            properties = pika.BasicProperties(delivery_mode=2, headers={"x-delay": delay_ms})
            channel.basic_publish("delayed", name, body, properties)

        ledger.publish(send)


def consume_pika(ledger, _namespace, name):
    with connect_pika() as connection:
        channel = connection.channel()
        channel.queue_declare(name, durable=True)
        channel.basic_qos(prefetch_count=100)
        for method, _, body in channel.consume(name):
            if not may_consume.is_set():
                return
            ledger.receive(body)
            channel.basic_ack(method.delivery_tag)


def repeat(enabled, work, ledger, *arguments):
    while enabled.wait():
        try:
            work(ledger, *arguments)
        except Exception as error:
            ledger.fail(error)
            time.sleep(INTERVAL_SECONDS)


class Control(BaseHTTPRequestHandler):
    def do_GET(self):
        match self.path:
            case "/pause":
                may_publish.clear()
            case "/freeze":
                may_consume.clear()
                may_publish.clear()
            case "/resume":
                may_consume.set()
                may_publish.set()
        reports = {name: ledger.report(self.path == "/reset") for name, ledger in self.server.ledgers.items()}
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(json.dumps(reports).encode())


def main(prefix, *clients):
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(threadName)s %(message)s")
    logging.getLogger("pika").setLevel(logging.CRITICAL)
    server = HTTPServer(("", 8080), Control)
    server.ledgers = {client: Ledger() for client in clients}
    for client, ledger in server.ledgers.items():
        library, namespace = client.split("/")
        publish, consume = {"python": (publish_sdk, consume_sdk), "pika": (publish_pika, consume_pika)}[library]
        for enabled, work in ((may_publish, publish), (may_consume, consume)):
            enabled.set()
            arguments = (enabled, work, ledger, namespace, f"{prefix}-{library}")
            threading.Thread(target=repeat, args=arguments, name=f"{client} {work.__name__}", daemon=True).start()
    server.serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
