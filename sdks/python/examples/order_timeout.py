"""Cancels orders that are not paid in time. Runs until Ctrl-C."""

import dwell

client = dwell.connect()
timeouts = client.queue("timeouts").declare()


def place(order: str) -> None:
    timeouts.publish(order, id=order, delay="1h")


def should_ship(order: str) -> bool:
    return timeouts.recall(id=order).outcome == "done"


@dwell.worker(timeouts)
def cancel(timeout: dwell.Message) -> None:
    print("cancelled", timeout.id)


with client:
    place("order-7")
    place("order-8")
    timeouts.reschedule(id="order-8", delay="1s")  # Saves waiting for an hour.
    if should_ship("order-7"):
        print("shipped order-7")
    dwell.run(cancel, client=client)
