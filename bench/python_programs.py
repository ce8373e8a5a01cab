"""The producers and consumers that `python_clients.py` measures. Each imports only the library that it uses."""

import asyncio
import multiprocessing
import os
import sys
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import Any

BROKER, QUEUE, MESSAGES, PROGRAM = sys.argv[1], sys.argv[2], int(sys.argv[3]), sys.argv[4]
AMQP_URL = os.environ["AMQP_URL"]
BODY = b"x" * 1024
IN_FLIGHT = 256
THREADS = 16

processor_before_s = 0.0


def ready() -> None:
    global processor_before_s
    os.write(1, b"READY\n")
    os.read(0, 1)
    processor_before_s = time.process_time()


def done() -> None:
    os.write(1, f"DONE {time.process_time() - processor_before_s}\n".encode())


# Asyncio clients


async def publish_all(publish: Callable[[], Awaitable[object]]) -> None:
    left = iter(range(MESSAGES))

    async def one_after_the_other() -> None:
        for _ in left:
            await publish()

    ready()
    await asyncio.gather(*(one_after_the_other() for _ in range(IN_FLIGHT)))


async def dwell_publish_aio() -> None:
    import dwell

    async with dwell.aio.connect() as client:
        queue = await client.queue(QUEUE).declare()
        await publish_all(lambda: queue.publish(BODY))


async def dwell_consume_aio() -> None:
    import dwell

    async with dwell.aio.connect() as client:
        queue = await client.queue(QUEUE).declare()
        ready()
        async with queue.consume(prefetch=IN_FLIGHT) as messages:
            for _ in range(MESSAGES):
                async with await anext(messages) as message:
                    assert message.body == BODY


async def rabbitmq_publish_aio() -> None:
    import aio_pika

    async with await aio_pika.connect(AMQP_URL) as connection:
        exchange = (await connection.channel()).default_exchange
        message = aio_pika.Message(BODY, delivery_mode=2)
        await publish_all(lambda: exchange.publish(message, QUEUE))


async def rabbitmq_consume_aio() -> None:
    import aio_pika

    async with await aio_pika.connect(AMQP_URL) as connection:
        channel = await connection.channel()
        await channel.set_qos(IN_FLIGHT)
        queue = await channel.get_queue(QUEUE)
        ready()
        async with queue.iterator() as messages:
            for _ in range(MESSAGES):
                message = await anext(messages)
                assert message.body == BODY
                await message.ack()


# Synchronous clients


def dwell_queue() -> Any:
    import dwell

    queue = dwell.connect().queue(QUEUE).declare()
    ready()
    return queue


def dwell_publish() -> None:
    queue = dwell_queue()
    for _ in range(MESSAGES):
        queue.publish(BODY)


def dwell_publish_many() -> None:
    queue = dwell_queue()
    for _ in range(MESSAGES // IN_FLIGHT):
        queue.publish_all([BODY] * IN_FLIGHT)


def dwell_consume() -> None:
    with dwell_queue().consume(prefetch=IN_FLIGHT) as messages:
        for message in islice(messages, MESSAGES):
            with message:
                assert message.body == BODY


def rabbitmq_publish() -> None:
    import pika

    channel = pika.BlockingConnection(pika.URLParameters(AMQP_URL)).channel()
    channel.confirm_delivery()
    ready()
    for _ in range(MESSAGES):
        channel.basic_publish("", QUEUE, BODY, pika.BasicProperties(delivery_mode=2))


def rabbitmq_publish_many() -> None:
    """Publishes with callbacks, because pika's blocking connection waits for each confirm."""
    import pika

    left, properties = iter(range(1, MESSAGES + 1)), pika.BasicProperties(delivery_mode=2)
    unconfirmed: set[int] = set()

    def opened(channel: Any) -> None:
        def publish(_: object = None) -> None:
            for number in islice(left, IN_FLIGHT - len(unconfirmed)):
                channel.basic_publish("", QUEUE, BODY, properties)
                unconfirmed.add(number)
            if not unconfirmed:
                connection.ioloop.stop()

        def confirmed(frame: Any) -> None:
            last = frame.method.delivery_tag
            unconfirmed.difference_update(range(min(unconfirmed) if frame.method.multiple else last, last + 1))
            publish()

        ready()
        channel.confirm_delivery(confirmed, publish)

    connection = pika.SelectConnection(pika.URLParameters(AMQP_URL), lambda one: one.channel(on_open_callback=opened))
    connection.ioloop.start()


def rabbitmq_consume() -> None:
    import pika

    with pika.BlockingConnection(pika.URLParameters(AMQP_URL)) as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=IN_FLIGHT)
        ready()
        for delivery, _, body in islice(channel.consume(QUEUE), MESSAGES):
            assert body == BODY
            channel.basic_ack(delivery.delivery_tag)


# Celery


def celery_app() -> Any:
    from celery import Celery

    app = Celery("bench", broker="dwell://" if BROKER == "dwell" else f"py{AMQP_URL}")
    app.conf.update(task_default_queue=QUEUE, broker_pool_limit=THREADS)
    if BROKER == "rabbitmq":
        app.conf.task_default_queue_type = QUEUE.partition("-")[0]
        app.conf.broker_transport_options = {"confirm_publish": True}
    return app


def celery_send(threads: int = 1, countdown: int | None = None) -> None:
    app = celery_app()

    def send(_: int) -> None:
        for _ in range(MESSAGES // threads):
            app.send_task("count", countdown=countdown)

    for producer in [app.producer_pool.acquire() for _ in range(threads)]:
        producer.maybe_declare(app.amqp.queues[QUEUE])
        producer.release()
    ready()
    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(send, range(threads)))


def celery_send_many() -> None:
    celery_send(THREADS)


def celery_send_for_later() -> None:
    celery_send(THREADS, countdown=3600)


def celery_send_for_soon() -> None:
    """Sends tasks that are due 10 to 15 seconds from now."""
    app = celery_app()
    ready()
    first = datetime.now(UTC) + timedelta(seconds=10)
    times = [first + timedelta(seconds=5) * number / MESSAGES for number in range(MESSAGES)]
    with ThreadPoolExecutor(THREADS) as pool:
        list(pool.map(lambda eta: app.send_task("tell", [eta.timestamp()], eta=eta), times))
    assert datetime.now(UTC) < first, "tasks were due before all were sent; the machine is too busy"


def celery_work(prefetch_each: int = 64) -> None:
    """Runs a worker until it is killed. The CPU time of its two pool processes is not counted."""
    from celery.signals import worker_ready

    forking = multiprocessing.get_context("fork")
    app, counted, enough = celery_app(), forking.Value("i"), forking.Semaphore(0)

    @app.task(name="count")
    def count() -> None:
        with counted.get_lock():
            counted.value += 1
            if counted.value % MESSAGES == 0:
                enough.release()

    @app.task(name="tell")
    def tell(due: float) -> None:
        os.write(1, f"RAN {due} {time.time() - due}\n".encode())

    def watch() -> None:
        while enough.acquire():
            done()

    @worker_ready.connect
    def begin(**_: object) -> None:
        ThreadPoolExecutor().submit(watch)
        ready()

    app.conf.worker_prefetch_multiplier = prefetch_each
    options = "--concurrency 2 --without-mingle --without-gossip --loglevel ERROR"
    app.worker_main(["--quiet", "worker", "--hostname", QUEUE, *options.split()])


def celery_take_all() -> None:
    """Runs a worker with no prefetch limit.

    With RabbitMQ 4, Celery cannot raise the prefetch limit to make room for delayed (ETA) tasks. A worker with a limit
    would stall once those tasks filled its prefetch window.
    """
    celery_work(prefetch_each=0)


if work := globals()[PROGRAM]():
    asyncio.run(work)
done()
