"""Sends one message through each client library.

Usage: round_trip.py CLIENT_PORT AMQP_PORT
"""

import sys

from connections import connect_pika, connect_sdk

with connect_sdk("second", int(sys.argv[1])) as client:
    queue = client.queue("round-trip").declare()
    queue.publish("sdk", delay="100ms")
    with queue.consume() as consumer, next(consumer) as message:
        assert message.text() == "sdk"

with connect_pika(int(sys.argv[2])) as connection:
    channel = connection.channel()
    channel.queue_declare("round-trip", durable=True)
    channel.basic_publish("", "round-trip", "pika")
    assert next(channel.consume("round-trip"))[2] == b"pika"
