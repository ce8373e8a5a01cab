"""Stores messages of 1 MiB in many queues, then consumes all queues at once.

Usage: fanout.py QUEUES MESSAGES
"""

import itertools
import os
import sys
from concurrent.futures import ThreadPoolExecutor

from connections import connect_pika, connect_sdk

queues = [f"fanout-{number}" for number in range(int(sys.argv[1]))]
messages = int(sys.argv[2])


def consume(queue):
    with connect_sdk() as client, client.queue(queue).consume(prefetch=100) as consumer:
        for message in itertools.islice(consumer, messages):
            message.ack()


with connect_pika() as connection:
    channel = connection.channel()
    channel.confirm_delivery()
    for queue in queues:
        channel.queue_declare(queue, durable=True)
        channel.queue_bind(queue, "amq.fanout")
    for _ in range(messages):
        channel.basic_publish("amq.fanout", "", os.urandom(2**20))

with ThreadPoolExecutor(len(queues)) as pool:
    list(pool.map(consume, queues))
