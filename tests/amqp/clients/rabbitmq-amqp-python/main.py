"""Tests features or failover with RabbitMQ's AMQP 1.0 client. Connections are not thread-safe, so each thread has its own."""

import contextlib
import queue
import sys
import threading
import time

import rabbitmq_amqp_python_client as amqp
from rabbitmq_amqp_python_client.qpid.proton import ConnectionException
from rabbitmq_amqp_python_client.qpid.proton.utils import SendException

URL = sys.argv[1].removesuffix("%2F")
DELAY_MS = 1000
HOUR_MS = 3_600_000


def now_ms():
    return time.time_ns() // 1_000_000


def connect():
    connection = amqp.Connection(URL, recovery_configuration=amqp.RecoveryConfiguration(active_recovery=False))
    connection.dial()
    return connection


def job(body, delay_ms=0, address="/queues/jobs"):
    annotations = {amqp.symbol("x-opt-delivery-delay"): delay_ms} if delay_ms else None
    properties = {"order": body}
    return amqp.Message(body=body.encode(), id=body, address=address, application_properties=properties, annotations=annotations)


class Handler(amqp.AMQPMessagingHandler):
    def __init__(self, handle):
        super().__init__()
        self._handle = handle

    def on_amqp_message(self, event):
        self._handle(self.delivery_context, event, bytes(event.message.body).decode())


def consume(name, handle):
    connect().consumer(f"/queues/{name}", Handler(handle)).run()


def test_jobs(publisher):
    received, dead, requests_done = queue.Queue(), queue.Queue(), queue.Queue()
    retried = threading.Event()

    def handle(context, event, body):
        received.put(now_ms())
        if body == "retried" and not retried.is_set():
            retried.set()
            context.requeue_with_annotations(event, {amqp.symbol("x-opt-delivery-time"): now_ms() + DELAY_MS})
        elif body == "rejected":
            context.discard(event)
        elif body == "busy":
            requests_done.get()
            context.accept(event)
        else:
            context.accept(event)

    threading.Thread(target=consume, args=("jobs", handle), daemon=True).start()
    threading.Thread(target=consume, args=("dead", lambda _context, _event, body: dead.put(body)), daemon=True).start()

    sent_ms = now_ms()
    publisher.publish(job("delayed", DELAY_MS))
    print("delayed:", "early" if received.get() < sent_ms + DELAY_MS else "not early")

    publisher.publish(job("retried"))
    failed_ms = received.get()
    print("retried:", "early" if received.get() < failed_ms + DELAY_MS else "not early")

    publisher.publish(job("rejected"))
    received.get()
    print(f"{dead.get()}: dead-lettered")

    publisher.publish(job("busy"))
    received.get()
    for by, selector in [("ID", "x-dwell-message-id"), ("header", "x-dwell-match-order")]:
        publisher.publish(job("waiting", HOUR_MS))
        for action, timing in [("reschedule", {"x-dwell-delay": HOUR_MS}), ("recall", {})]:
            outcomes = [request(publisher, action, {selector: order, **timing}) for order in ["waiting", "missing", "busy"]]
            print(f"{action} by {by}:", *outcomes)
    requests_done.put(None)


def request(publisher, action, properties):
    try:
        publisher.publish(amqp.Message(body=b"", address=f"/exchanges/amq.dwell.{action}/jobs", application_properties=properties))
    except amqp.AmqpMessageRejectedException as error:
        return error.msg.split(":")[0]
    return "done"


def test_management(management, publisher):
    def route():
        try:
            publisher.publish(job("routed", address="/exchanges/events/a%20key"))
        except SendException:
            return "released"
        return "accepted"

    management.declare_exchange(amqp.ExchangeSpecification("events"))
    management.declare_queue(amqp.ClassicQueueSpecification("audit"))
    binding = management.bind(amqp.ExchangeToQueueBindingSpecification("events", "audit", "a key"))
    print("bound:", route())
    info = management.queue_info("audit")
    print(f"info: {info.message_count:d} ready, {info.consumer_count:d} consumers")
    print("purged:", management.purge_queue("audit"))
    management.unbind(binding)
    print("unbound:", route())
    management.delete_exchange("events")
    management.delete_queue("audit")
    try:
        management.queue_info("audit")
    except amqp.ValidationCodeException as error:
        print("deleted:", "not found" if "404" in str(error) else error)


class AllReceived(Exception):
    """Ends `Consumer.run`."""


def test_failover(count, wait_ms):
    unconfirmed, undone = list(range(count)), set(range(count))

    def handle(context, event, body):
        sys.stdout.write(f"received {body}\n")
        context.accept(event)
        undone.discard(int(body.split()[0]))
        if not undone:
            raise AllReceived

    def consume_all(connection):
        with contextlib.suppress(AllReceived):
            connection.consumer("/queues/jobs", Handler(handle)).run()
        connection.close()

    while unconfirmed:
        try:
            # `Consumer.run` does not report a lost connection, so each new publisher gets a new consumer.
            consumer = threading.Thread(target=consume_all, args=(connect(),), daemon=True)
            consumer.start()
            publisher = connect().publisher()
            while unconfirmed:
                delay_ms = unconfirmed[0] % 2 * wait_ms
                publisher.publish(job(f"{unconfirmed[0]} {now_ms() + delay_ms}", delay_ms))
                sys.stdout.write(f"confirmed {unconfirmed.pop(0)}\n")
        except ConnectionException:
            sys.stdout.write("disconnected\n")
            time.sleep(1)
    consumer.join()


def main():
    connection = connect()
    management = connection.management()
    management.declare_queue(amqp.QuorumQueueSpecification("dead"))
    management.declare_queue(amqp.QuorumQueueSpecification("jobs", dead_letter_exchange="", dead_letter_routing_key="dead"))
    if len(sys.argv) > 2:
        connection.close()
        test_failover(int(sys.argv[2]), int(sys.argv[3]))
    else:
        publisher = connection.publisher()
        test_jobs(publisher)
        test_management(management, publisher)


main()
