"""Starts a Celery worker, sends it immediate and delayed tasks, and waits for all results."""

import os
import subprocess
import sys
import time

os.environ["AMQP_URL"] = sys.argv[1]
COUNT, WAIT_MS = int(sys.argv[2]), int(sys.argv[3])

from tasks import app, work  # noqa: E402

worker = subprocess.Popen([sys.executable, "-u", "-m", "celery", "--app", "tasks", "worker", "--concurrency", "2"])
try:
    # Wait for the worker, because it declares the exchanges and queues that delayed tasks pass through.
    while not app.control.ping():
        pass
    results = []
    for number in range(COUNT):
        now_ms = time.time_ns() // 1_000_000
        if number % 3:
            results.append(work.apply_async([number, now_ms + WAIT_MS], countdown=WAIT_MS / 1000))
        else:
            results.append(work.delay(number, now_ms))
        sys.stdout.write(f"confirmed {number}\n")
    for result in results:
        result.get()
finally:
    worker.terminate()
    worker.wait()
