"""Publishes and consumes jobs with pika, on two channels of one connection. Callbacks run on pika's threads."""

import sys
import threading
import time

import pika

URL, COUNT, WAIT_MS = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])

unconfirmed = set(range(COUNT))
undone = set(range(COUNT))
changed = threading.Condition()


def notify(*_):
    with changed:
        changed.notify_all()


def publish(channel, number, on_publish):
    queue, headers, due_ms = "jobs", {}, time.time_ns() // 1_000_000
    if number % 3 == 1:
        headers, due_ms = {"x-dwell-delay": WAIT_MS}, due_ms + WAIT_MS
    if number % 3 == 2:
        queue, due_ms = "waiting", due_ms + WAIT_MS
    properties = pika.BasicProperties(headers=headers, delivery_mode=pika.DeliveryMode.Persistent)
    channel.basic_publish("", queue, f"{number} {due_ms}", properties, on_publish=on_publish)


def publish_all(channel, lost):
    """Publishes all unconfirmed jobs, with at most 100 in flight."""
    waiting, numbers = set(), {}

    def on_confirm(frame):
        tag = frame.method.delivery_tag
        for one in [one for one in list(numbers) if one <= tag] if frame.method.multiple else [tag]:
            number = numbers.pop(one)
            if isinstance(frame.method, pika.spec.Basic.Ack):
                sys.stdout.write(f"confirmed {number}\n")
                unconfirmed.discard(number)
            waiting.discard(number)
        notify()

    channel.confirm_delivery(on_confirm)
    for number in sorted(unconfirmed):
        with changed:
            changed.wait_for(lambda: lost.is_set() or len(waiting) < 100)
        waiting.add(number)
        publish(channel, number, lambda tag, number=number: numbers.update({tag: number}))


def on_message(channel, method, properties, body):
    sys.stdout.write(f"received {body.decode()}\n")
    channel.basic_ack(method.delivery_tag)
    undone.discard(int(body.split()[0]))
    notify()


def work(connection, lost):
    consumer = connection.channel()
    consumer.queue_declare("jobs", durable=True)
    waiting = {"x-message-ttl": WAIT_MS, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "jobs"}
    consumer.queue_declare("waiting", durable=True, arguments=waiting)
    consumer.basic_qos(prefetch_count=100)
    consumer.basic_consume("jobs", on_message)
    publish_all(connection.channel(), lost)
    with changed:
        changed.wait_for(lambda: lost.is_set() or not (unconfirmed or undone))


while unconfirmed or undone:
    lost = threading.Event()

    def on_close(*_, lost=lost):
        lost.set()
        notify()

    try:
        with pika.Connection(pika.URLParameters(URL), on_close_callback=on_close) as connection:
            work(connection, lost)
    except pika.exceptions.AMQPError:
        time.sleep(1)
    if unconfirmed or undone:
        sys.stdout.write("disconnected\n")
