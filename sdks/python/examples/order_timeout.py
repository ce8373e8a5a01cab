"""Cancels orders that are not paid in time.

When an order is paid, its timeout message is recalled. The result of the recall shows whether the payment was on time.
"""

import dwell

with dwell.connect() as client:
    timeouts = client.queue("order-timeouts").declare()
    timeouts.publish({"order": 7}, id="order-7", delay="15m")
    timeouts.publish({"order": 8}, id="order-8", delay="1s")

    if timeouts.recall(id="order-7"):
        print("order 7 is paid and shipped")

    with next(timeouts.consume()) as timeout:
        print(f"order {timeout.json()['order']} is cancelled")
