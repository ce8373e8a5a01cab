#!/usr/bin/env bash
# celery 5.7.0 with kombu 5.7.0 (PyPI): celery/app/base.py, `Celery.send_task`; kombu/transport/native_delayed_delivery.py,
# `calculate_routing_key`; celery/app/task.py, `Task.retry`.
#
# With a quorum queue behind a topic exchange, a countdown may be zero, negative, or a second and more, but not half a second: that
# raises "countdown must be a positive number". Celery sees that it is above zero and then cuts it to a whole number, and kombu refuses
# the zero. An ETA does the same during the last second before it. In `retry` the error becomes a `Reject` without requeueing: the
# retry is never sent. With a classic queue all of these are sent, so a change of the queue's type breaks code that worked.
#
# Needs python3 with venv, and PyPI; no broker: the last step, the publishing, is replaced by a list, and the app's clock stands still.
# Prints what it saw, and fails if that is not so any more.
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
    # As within a worker that runs the task.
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
