"""Declares a queue that pushes to HOOKS_URL and signs with WEBHOOK_SECRET, and publishes a message to it."""

import os

import dwell

push = dwell.PushSettings(os.environ["HOOKS_URL"], secret=os.environ["WEBHOOK_SECRET"])

with dwell.connect() as client:
    hooks = client.queue("hooks").declare(push=push, attempts_max=10)
    hooks.publish({"order": 17}, id="order-17", delay="1s")
