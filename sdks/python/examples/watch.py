"""Prints queue depths and configuration problems, as a complement to the Prometheus metrics."""

import dwell

with dwell.connect() as client:
    client.queue("watched").declare(dead_letter="nowhere").publish("hello")
    for queue in client.queues():
        print(f"{queue.name}: {queue.ready} ready, {queue.scheduled} scheduled, {queue.consumers} consumers")
        for warning in queue.warnings:
            print("  warning:", warning)
