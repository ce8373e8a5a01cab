"""Schedules a nightly job at 02:30 Vienna time."""

import dwell

with dwell.connect() as client:
    batches = client.queue("batches").declare()
    nightly = client.schedule("nightly")
    nightly.declare(dwell.cron("30 2 * * *", "Europe/Vienna"), batches, "backup", version=1)
    for time in nightly.next(3):
        print(f"due on {time:%A at %H:%M}")
    nightly.pause()
    print("next:", nightly.describe().next_due_at)
    nightly.resume()
    print("triggered manually:", nightly.trigger().outcome)
