"""What support does for a customer: look at the reminders, move one, and withdraw the rest."""

from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import dwell

with dwell.connect() as client:
    reminders = client.queue("support").declare()
    for number, customer in enumerate(["42", "42", "42", "7"]):
        reminders.publish(f"reminder {number}", id=f"r{number}", delay="2h", headers={"customer": customer})

    for message in reminders.browse(headers={"customer": "42"}, with_bodies=True):
        print(f"{message.id}: {message.text()!r}, {message.state}")

    tomorrow = datetime.now(ZoneInfo("Europe/Vienna")) + timedelta(days=1)
    if reminders.reschedule(id="r0", at=tomorrow.replace(hour=9, minute=0, second=0)):
        print("r0 is moved to tomorrow at nine")

    print("would be gone:", reminders.recall_matching(headers={"customer": "42"}, dry_run=True).matched)
    print("are gone:", reminders.recall_matching(headers={"customer": "42"}).revised)
