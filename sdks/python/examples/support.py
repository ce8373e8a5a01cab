"""Lists a customer's reminders, reschedules one, and then recalls them all."""

import dwell

with dwell.connect() as client:
    reminders = client.queue("support").declare()
    for number, customer in enumerate(["42", "42", "42", "7"]):
        reminders.publish(f"reminder {number}", id=f"r{number}", delay="2h", headers={"customer": customer})

    for message in reminders.browse(headers={"customer": "42"}, with_bodies=True):
        print(f"{message.id}: {message.text()!r}, {message.state}")

    if reminders.reschedule(id="r0", delay="1d"):
        print("r0 rescheduled to this time tomorrow")

    print("would recall:", reminders.recall_matching(headers={"customer": "42"}, dry_run=True).matched)
    result = reminders.recall_matching(headers={"customer": "42"})
    print("recalled:", result.mutated)
    if not result.complete:
        print("skipped:", result.skipped)
