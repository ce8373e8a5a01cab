"""A shop that cancels an order unless it is paid within 30 minutes, and otherwise sends a receipt.

Jobs go through the outbox, so they exist if and only if the order's transaction commits. `test_shop.py` tests the shop.
To run it, set DATABASE_URL and DWELL_OUTBOX_DATABASE_URL to the same PostgreSQL database, and start:

    dwell outbox init --apply
    dwell outbox &
    python shop.py
"""

import os
from dataclasses import dataclass

import psycopg

import dwell


@dwell.job("expire_order")
@dataclass
class ExpireOrder:
    order_id: int


@dwell.job("send_receipt")
@dataclass
class SendReceipt:
    order_id: int
    email: str


def database() -> psycopg.Connection:
    """Opens a connection. Its `with` block is one transaction."""
    return psycopg.connect(os.environ["DATABASE_URL"])


def set_up() -> None:
    with database() as db:
        db.execute("CREATE TABLE IF NOT EXISTS orders (id serial PRIMARY KEY, email text, status text)")

    with dwell.connect() as client:
        client.queue("orders").declare(attempts_max=5, backoff=dwell.exponential("1m"))


def place_order(email: str) -> int:
    with database() as db:
        [(order_id,)] = db.execute("INSERT INTO orders (email, status) VALUES (%s, 'open') RETURNING id", [email])

        jobs = dwell.Outbox(db.execute).queue("orders")
        jobs.publish(ExpireOrder(order_id), id=f"expire-{order_id}", delay="30m")

    return int(order_id)


def pay(order_id: int) -> None:
    with database() as db:
        update = "UPDATE orders SET status = 'paid' WHERE id = %s AND status = 'open' RETURNING email"
        order = db.execute(update, [order_id]).fetchone()
        if order is None:
            raise ValueError(f"order {order_id} is not open")

        jobs = dwell.Outbox(db.execute).queue("orders")
        jobs.recall(f"expire-{order_id}")
        jobs.publish(SendReceipt(order_id, email=order[0]))


def send_mail(to: str, text: str) -> None:
    print(f"to {to}: {text}")


router = dwell.Router()


@router.register(ExpireOrder)
def expire_order(message: dwell.Message, job: ExpireOrder) -> None:
    # A payment at the last moment can be too late to recall this job, so the status decides.
    with database() as db:
        db.execute("UPDATE orders SET status = 'cancelled' WHERE id = %s AND status = 'open'", [job.order_id])


@router.register(SendReceipt)
def send_receipt(message: dwell.Message, job: SendReceipt) -> None:
    # If this raises, the job is retried after the queue's backoff.
    send_mail(job.email, f"Thank you for order {job.order_id}.")


worker = dwell.worker("orders", concurrency=4)(router.dispatch)

if __name__ == "__main__":
    set_up()
    pay(place_order("ada@example.com"))
    dwell.run(worker)
