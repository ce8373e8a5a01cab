"""What support does for a customer: look at the reminders, move one, and withdraw the rest."""

import dwell

with dwell.connect() as client:
    reminders = client.queue("support").declare()
    for number, customer in enumerate(["42", "42", "42", "7"]):
        reminders.publish(f"reminder {number}", id=f"r{number}", delay="2h", headers={"customer": customer})

    for message in reminders.browse(headers={"customer": "42"}, with_bodies=True):
        print(f"{message.id}: {message.text()!r}, {message.state}")

    if reminders.reschedule(id="r0", delay="1d"):
        print("r0 is moved to this time tomorrow")

    print("would be gone:", reminders.recall_matching(headers={"customer": "42"}, dry_run=True).matched)
    print("are gone:", reminders.recall_matching(headers={"customer": "42"}).revised)
