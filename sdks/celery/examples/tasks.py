"""The application of the Celery guide."""

from celery import Celery
from celery.schedules import crontab

app = Celery("tasks", broker="dwell://", backend="rpc://")  # DWELL_SERVER, or 127.0.0.1:7600


@app.task
def add(a, b):
    return a + b


app.conf.timezone = "Europe/Vienna"
app.conf.beat_scheduler = "dwell"
app.conf.beat_schedule = {
    "nightly": {"task": "tasks.add", "schedule": crontab(hour=2, minute=30), "args": (1, 2)},
}
