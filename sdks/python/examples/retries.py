"""Retries a failed job with backoff, and rejects an invalid one. Runs until Ctrl-C."""

import dwell


def send(message: dwell.Message) -> None:
    if message.attempt == 1:
        print("the mail server is down")
        raise ConnectionError("connection refused")
    print("sent to", message.text())


with dwell.connect() as client:
    invoices = client.queue("invoices").declare(attempts_max=3, backoff=dwell.exponential("1s", cap="5m"))

    @dwell.worker(invoices)
    def handle(message: dwell.Message) -> None:
        if "@" not in message.text():
            raise dwell.Reject("invalid address")
        send(message)

    invoices.publish_all(["nobody", "ada@example.com"])
    dwell.run(handle, client=client)
