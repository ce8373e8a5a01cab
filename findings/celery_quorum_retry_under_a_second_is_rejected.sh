#!/usr/bin/env bash
# Found in celery 5.7.0 with kombu 5.7.0 (PyPI). The bug involves `Celery.send_task` in celery/app/base.py,
# `calculate_routing_key` in kombu/transport/native_delayed_delivery.py, and `Task.retry` in celery/app/task.py.
#
# With a quorum queue bound to a topic exchange, a countdown of half a second raises "countdown must be a positive
# number". Countdowns that are zero, negative or at least one second are accepted. Celery checks that the countdown is
# positive and then truncates it to an integer, which yields a zero that kombu rejects. An ETA less than a second away
# fails in the same way. In `retry`, the error becomes a `Reject` without requeueing, so the retry is never sent. All of
# these cases work with a classic queue, so changing the queue type breaks working code.
#
# Requires python3 with venv and access to PyPI, but no broker: the script stubs out publishing and freezes the app's
# clock. Prints the observed behavior, and fails if it has changed.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/python"
"$folder/python/bin/pip" install --quiet --disable-pip-version-check celery==5.7.0 kombu==5.7.0 amqp==5.4.2
cat >"$folder/delays.py" <<'PROGRAM'
from datetime import datetime, timedelta, timezone

from celery import Celery
from celery.exceptions import Reject, Retry
from kombu import Exchange, Queue

NOW = datetime(2030, 1, 1, tzinfo=timezone.utc)

for kind in ("classic", "quorum"):
    app = Celery(kind, broker="amqp://")
    app.conf.task_default_queue = "jobs"
    app.conf.task_queues = [Queue("jobs", Exchange("jobs", "topic"), "jobs", queue_arguments={"x-queue-type": kind})]
    app.now = lambda: NOW
    sent = []
    app.amqp.send_task_message = lambda *args, **options: sent.append(options)

    @app.task(name="job", shared=False)
    def job():
        pass

    def show(what, call):
        sent.clear()
        error = ""
        try:
            call()
        except Retry:
            pass
        except Reject as reject:
            error = f", Reject with requeue={reject.requeue}: {reject.reason}"
        except ValueError as refusal:
            error = f", ValueError: {refusal}"
        print(f"{kind}, {what}: {len(sent)} sent{error}")

    for seconds in (-0.5, 0, 0.5, 1):
        show(f"countdown {seconds}", lambda: job.apply_async(countdown=seconds))
    show("ETA in 0.9 s", lambda: job.apply_async(eta=NOW + timedelta(seconds=0.9)))
    # Simulate the request context of a worker that is running the task.
    job.push_request(id="1", args=(), kwargs={}, called_directly=False, delivery_info={"exchange": "", "routing_key": "jobs"})
    for seconds in (0.5, 1):
        show(f"retry in {seconds} s", lambda: job.retry(countdown=seconds))
PROGRAM
seen=$("$folder/python/bin/python" "$folder/delays.py")
echo "$seen"
expected="classic, countdown -0.5: 1 sent
classic, countdown 0: 1 sent
classic, countdown 0.5: 1 sent
classic, countdown 1: 1 sent
classic, ETA in 0.9 s: 1 sent
classic, retry in 0.5 s: 1 sent
classic, retry in 1 s: 1 sent
quorum, countdown -0.5: 1 sent
quorum, countdown 0: 1 sent
quorum, countdown 0.5: 0 sent, ValueError: countdown must be a positive number
quorum, countdown 1: 1 sent
quorum, ETA in 0.9 s: 0 sent, ValueError: countdown must be a positive number
quorum, retry in 0.5 s: 0 sent, Reject with requeue=False: countdown must be a positive number
quorum, retry in 1 s: 1 sent"
[ "$seen" = "$expected" ] || { echo "this has changed; expected: $expected" >&2; exit 1; }
echo "as described: with a quorum queue, a delay of less than a second is refused, and such a retry is not sent"
