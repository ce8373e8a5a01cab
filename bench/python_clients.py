#!/usr/bin/env python3
"""Compares Dwell's Python client and Celery transport with RabbitMQ's clients on quorum queues.

The script starts one node of each broker.

    apt-get install rabbitmq-server          # the service need not run, but `epmd` must be on the PATH
    pip install sdks/python sdks/celery pytest pika==1.5.2 aio-pika==10.2.11
    DWELL_BINARY=target/release/dwell bench/python_clients.py [--rabbitmq DIRECTORY] [--rounds 3] [ROW_FILTER ...]

The producer and the consumer run in separate processes. Timing starts when both are connected, and ends when the
consumer has received every message and closed. The output shows medians across rounds: messages per second, and the
combined CPU time of both processes per message.

The "import and connect" case starts five new processes per round. It measures the time to import the client and
receive the first response, excluding interpreter startup.
"""

import argparse
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
import uuid
import warnings
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import NamedTuple

import dwell
import pika
from dwell.testing import DevServer

BROKERS = ("dwell", "rabbitmq")
MEMORY, ETA_TASKS = "Celery, memory of ETA tasks", 10_000
LATENESS = "Celery, worker killed"
START, STARTS_A_ROUND = "import and connect", 5
FIRST_CALLS = {
    "dwell": "import dwell; dwell.connect().queue(queue).describe()",
    "rabbitmq": "import pika; connection = pika.BlockingConnection(pika.URLParameters(os.environ['AMQP_URL']))\n"
    "connection.channel().queue_declare(queue, passive=True)",
}
TIMED = """
import os, sys, time
queue, begun, before = sys.argv[1], time.perf_counter(), time.process_time()
{}
print(time.perf_counter() - begun, time.process_time() - before)
"""


class Row(NamedTuple):
    """A benchmark case. `producer` and `consumer` name functions in `python_programs.py`."""

    name: str
    producer: str
    consumer: str
    messages: int
    backlog: bool = False
    """Whether the producer finishes before timing starts."""


ROWS = [
    Row("asyncio, 256 in flight", "{}_publish_aio", "{}_consume_aio", 6000),
    Row("sync, 256 in flight", "{}_publish_many", "{}_consume", 12_800),
    Row("sync, one publish at a time", "{}_publish", "{}_consume", 600),
    Row("sync, a backlog", "{}_publish_many", "{}_consume", 12_800, backlog=True),
    Row("Celery, one thread sends", "celery_send", "celery_work", 500),
    Row("Celery, 16 threads send", "celery_send_many", "celery_work", 1600),
    Row("Celery, a backlog", "celery_send_many", "celery_work", 1600, backlog=True),
]


@contextmanager
def running(command: list[str], **variables: str) -> Iterator[subprocess.Popen[str]]:
    pipe, environment = subprocess.PIPE, os.environ | variables
    with subprocess.Popen(command, env=environment, stdin=pipe, stdout=pipe, text=True, start_new_session=True) as one:
        try:
            yield one
        finally:
            os.killpg(one.pid, signal.SIGKILL)


def wait_for_output(process: subprocess.Popen[str], word: str) -> str:
    """Waits until the process prints `word`, and returns the rest of that line."""
    for line in process.stdout:
        if word in line:
            return line.partition(word)[2]
    raise SystemExit(f"{process.args} exited before printing {word!r}")


@contextmanager
def rabbitmq(scripts: Path) -> Iterator[None]:
    with ExitStack() as taken:
        sockets = [taken.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(3)]
        port, peers, names = (str(one.getsockname()[1]) for one in sockets)
    with (
        tempfile.TemporaryDirectory() as home,
        running(["epmd", "-address", "127.0.0.1", "-port", names]),
        running(
            [str(scripts / "rabbitmq-server")],
            HOME=home,
            ERL_EPMD_PORT=names,
            RABBITMQ_NODENAME="bench@localhost",
            RABBITMQ_NODE_IP_ADDRESS="127.0.0.1",
            RABBITMQ_NODE_PORT=port,
            RABBITMQ_DIST_PORT=peers,
            RABBITMQ_MNESIA_BASE=home,
            RABBITMQ_LOG_BASE=home,
            RABBITMQ_ENABLED_PLUGINS_FILE=f"{home}/plugins",
        ) as server,
    ):
        wait_for_output(server, "completed with")
        os.environ["AMQP_URL"] = f"amqp://127.0.0.1:{port}"
        yield


def new_queue(broker: str, kind: str = "quorum") -> str:
    name = f"{kind}-{uuid.uuid4().hex}"
    if broker == "dwell":
        with dwell.connect() as client:
            client.queue(name).declare()
    else:
        with pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])) as connection:
            connection.channel().queue_declare(name, durable=True, arguments={"x-queue-type": kind})
    return name


@contextmanager
def programs(broker: str, queue: str, messages: int, *names: str) -> Iterator[list[subprocess.Popen[str]]]:
    """Starts the named programs, waits for them to connect, and yields their processes.

    The programs do not run their workloads until `finish` is called.
    """
    command = [
        sys.executable,
        "-Wignore",
        str(Path(__file__).with_name("python_programs.py")),
        broker,
        queue,
        str(messages),
    ]
    with ExitStack() as stack:
        started = [stack.enter_context(running([*command, name.format(broker)])) for name in names]
        for one in started:
            wait_for_output(one, "READY")
        yield started


def finish(*processes: subprocess.Popen[str]) -> float:
    """Signals the processes to start, waits until they are done, and returns their total CPU time in seconds."""
    for process in processes:
        print(file=process.stdin, flush=True)
    return sum(float(wait_for_output(process, "DONE")) for process in processes)


def speed(row: Row, broker: str) -> tuple[float, float]:
    with programs(broker, new_queue(broker), row.messages, row.producer, row.consumer) as both:
        if row.backlog:
            finish(both.pop(0))
        started = time.perf_counter()
        processor_s = finish(*both)
        return row.messages / (time.perf_counter() - started), processor_s / row.messages * 1e6


def start_ms(broker: str, times: int) -> tuple[float, float]:
    """Returns the median wall-clock and CPU times needed to import the client and complete one request."""
    command = [sys.executable, "-Wignore", "-c", TIMED.format(FIRST_CALLS[broker]), new_queue(broker)]
    starts = [map(float, subprocess.check_output(command).split()) for _ in range(times)]
    time_s, processor_s = map(median, zip(*starts, strict=True))
    return time_s * 1000, processor_s * 1000


def resident_kib(process: subprocess.Popen[str]) -> int:
    return int(Path(f"/proc/{process.pid}/smaps_rollup").read_text().partition("Anonymous:")[2].split()[0])


def memory_kib(broker: str) -> int:
    """Returns how much a Celery worker's memory grows while delayed (ETA) tasks are pending.

    The worker uses a classic queue and has no prefetch limit.
    """
    queue = new_queue(broker, "classic")
    with programs(broker, queue, 100, "celery_take_all", "celery_send", "celery_send") as (worker, first, last):
        finish(worker, first)
        before = resident_kib(worker)
        with programs(broker, queue, ETA_TASKS, "celery_send_for_later") as (sender,):
            finish(sender)
        # Run a final batch of immediate tasks. When they finish, the worker has received all earlier deliveries.
        finish(worker, last)
        return resident_kib(worker) - before


def lateness() -> str:
    """Kills a Celery worker while 1000 delayed tasks are pending, and reports how late a second worker runs them."""
    queue = new_queue("dwell")
    with programs("dwell", queue, 1000, "celery_work", "celery_work", "celery_send_for_soon") as (
        killed,
        other,
        sender,
    ):
        for worker in (killed, other):
            print(file=worker.stdin, flush=True)
        finish(sender)
        os.killpg(killed.pid, signal.SIGKILL)
        ran = [wait_for_output(other, "RAN").split() for _ in range(1000)]
    late_ms = [float(late_s) * 1000 for _, late_s in ran]
    return f"{len(dict(ran))} different tasks in 1000 runs, {min(late_ms):.0f} to {max(late_ms):.0f} ms late"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rabbitmq", type=Path, default="/usr/lib/rabbitmq/bin", help="RabbitMQ script directory")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("rows", nargs="*", default=[""])
    arguments = parser.parse_args()
    if not (arguments.rabbitmq / "rabbitmq-server").is_file():
        parser.error(f"rabbitmq-server not found in {arguments.rabbitmq}; set --rabbitmq to its directory")
    warnings.filterwarnings("ignore", "BlockingConnection")
    print(f"initial load average: {os.getloadavg()[0]:.1f}")
    with DevServer(), rabbitmq(arguments.rabbitmq):
        print(f"{'':30} {'Dwell':>18} {'RabbitMQ':>18}  ratio (per round)")
        if any(words in START for words in arguments.rows):
            starts = (start_ms(broker, STARTS_A_ROUND * arguments.rounds) for broker in BROKERS)
            figures = " ".join(f"{time_ms:7.0f} ms {processor_ms:4.0f} ms" for time_ms, processor_ms in starts)
            print(f"{START:30} {figures}", flush=True)
        for row in ROWS:
            if any(words in row.name for words in arguments.rows):
                rounds = [(*speed(row, "dwell"), *speed(row, "rabbitmq")) for _ in range(arguments.rounds)]
                ours, our_us, theirs, their_us = map(median, zip(*rounds, strict=True))
                figures = f"{ours:8.0f}/s {our_us:4.0f} us {theirs:8.0f}/s {their_us:4.0f} us {ours / theirs:6.2f}"
                each = " ".join(f"{one[0] / one[2]:.2f}" for one in rounds)
                print(f"{row.name:30} {figures} ({each})", flush=True)
        if any(words in MEMORY for words in arguments.rows):
            ours, theirs = map(memory_kib, BROKERS)
            print(f"{MEMORY:30} {ours:14} KiB {theirs:14} KiB {ours / theirs:6.2%}")
        if any(words in LATENESS for words in arguments.rows):
            print(f"{LATENESS:30} {lateness()}")


if __name__ == "__main__":
    main()
