"""Forecasts the work due in the next ten minutes, for example to scale up workers in advance."""

import dwell

with dwell.connect() as client:
    reminders = client.queue("reminders").declare()
    reminders.publish_all((f"call {number}" for number in range(30)), delay="5m")
    client.schedule("hello").declare(dwell.every("2m"), reminders, "hello", version=1)

    forecast = reminders.forecast("10m")
    print(f"{forecast.due} timers and {forecast.firings} messages from schedules")
