"""The Job that applies a file."""

import json

from support.commands import wait_for

CALENDARS = {"office": {"weekly": [{"days": ["monday"], "start": "09:00", "end": "17:00"}]}}
REPORT = {"cron": "0 10 * * *", "calendar": "office", "message": {"queue": "reports", "body": "daily"}}


def file(version, schedules):
    objects = {"calendars": CALENDARS, "queues": {"reports": {"calendar": "office"}}, "schedules": schedules}
    return json.dumps({"name": "shop", "version": version, **objects})


def wait_applied(namespace, previous=None):
    """Waits until a Job other than `previous` has succeeded, and returns its name."""

    def succeeded():
        jobs = namespace.get("jobs", "--selector=app.kubernetes.io/component=apply")
        names = [job["metadata"]["name"] for job in jobs if job["status"].get("succeeded")]
        return [name for name in names if name != previous]

    return wait_for("the Job to succeed", succeeded, timeout=240)[0]


def test_a_schedule_that_leaves_the_file_is_deleted_and_a_rollback_does_not_restore_it(namespace, release):
    release.install({"apply": {"prune": True, "file": file(1, {"report": REPORT})}})
    job = wait_applied(namespace)
    assert len(release.query("schedule", "list")) == 1
    assert release.query("calendar", "describe", "office")[0]["queues"] == ["reports"]

    release.upgrade({"apply": {"file": file(2, {})}})
    job = wait_applied(namespace, job)
    assert release.query("schedule", "list") == []

    release.rollback()
    wait_applied(namespace, job)
    assert release.query("schedule", "list") == []
