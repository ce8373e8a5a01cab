"""Publishes jobs with AMQPStorm, waiting for each confirm, while another thread consumes them."""

import sys
import threading
import time

import amqpstorm

URL, COUNT, WAIT_MS = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])

undone = set(range(COUNT))


def connected(work):
    """Calls `work` with a channel, and retries on a new connection if heartbeats detect a disconnect."""
    while True:
        try:
            with amqpstorm.UriConnection(f"{URL}?heartbeat=5") as connection, connection.channel() as channel:
                return work(channel)
        except amqpstorm.AMQPConnectionError:
            sys.stdout.write("disconnected\n")
            time.sleep(1)


def declare(channel):
    channel.queue.declare("jobs", durable=True)
    waiting = {"x-message-ttl": WAIT_MS, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "jobs"}
    channel.queue.declare("waiting", durable=True, arguments=waiting)


def consume(channel):
    def on_message(message):
        sys.stdout.write(f"received {message.body}\n")
        message.ack()
        undone.discard(int(message.body.split()[0]))
        if not undone:
            channel.stop_consuming()

    channel.basic.qos(100)
    channel.basic.consume(on_message, "jobs")
    channel.start_consuming()
    if undone:
        raise amqpstorm.AMQPConnectionError("the channel was closed")


numbers = iter(range(COUNT))
number = next(numbers)


def publish(channel):
    global number
    channel.confirm_deliveries()
    while number is not None:
        queue, headers, due_ms = "jobs", {}, time.time_ns() // 1_000_000
        if number % 3 == 1:
            headers, due_ms = {"x-dwell-delay": WAIT_MS}, due_ms + WAIT_MS
        if number % 3 == 2:
            queue, due_ms = "waiting", due_ms + WAIT_MS
        if channel.basic.publish(f"{number} {due_ms}", queue, properties={"headers": headers, "delivery_mode": 2}):
            sys.stdout.write(f"confirmed {number}\n")
            number = next(numbers, None)


connected(declare)
consumer = threading.Thread(target=connected, args=[consume])
consumer.start()
connected(publish)
consumer.join()
