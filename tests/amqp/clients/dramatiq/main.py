"""Runs a delayed job and a retried job with Dramatiq, behind a backlog of jobs that are delayed by an hour.

A worker holds delayed jobs unacknowledged until they are due, so it reaches the two jobs only if the broker delivers
the whole backlog.
"""

import queue
import sys
import time

import dramatiq
from dramatiq.brokers.rabbitmq import RabbitmqBroker

URL, NAME = sys.argv[1:]
BACKLOG = 10_500
# Dramatiq prefetches 1,000 delayed jobs per thread.
THREADS = 16
DELAY_MS = 1000
TIMEOUT_S = 60

broker = RabbitmqBroker(url=URL)
dramatiq.set_broker(broker)
finished = queue.Queue()
attempts = 0


@dramatiq.actor(queue_name=NAME)
def delayed(due_ms):
    finished.put("delayed: " + ("not early" if time.time() * 1000 >= due_ms else "early"))


@dramatiq.actor(queue_name=NAME, max_retries=2, min_backoff=DELAY_MS, max_backoff=DELAY_MS)
def flaky():
    global attempts
    attempts += 1
    if attempts < 3:
        raise RuntimeError("simulated failure")
    finished.put(f"retried: {attempts} attempts")


def send_delayed(delay_ms):
    delayed.send_with_options(args=(time.time_ns() // 1_000_000 + delay_ms,), delay=delay_ms)


for _ in range(BACKLOG):
    send_delayed(3_600_000)
send_delayed(DELAY_MS)
flaky.send()

worker = dramatiq.Worker(broker, worker_threads=THREADS)
worker.start()
try:
    for _ in range(2):
        print(finished.get(timeout=TIMEOUT_S))
except queue.Empty:
    sys.exit(f"no job finished within {TIMEOUT_S} s")
finally:
    worker.stop()
    for suffix in ["", ".DQ", ".XQ"]:
        broker.channel.queue_delete(NAME + suffix)
    broker.close()
