"""Tests for startup, forking and exit, each of which needs a separate process."""

import subprocess
import sys

import pytest

import dwell
from dwell.testing import DevServer


def run(program: str) -> str:
    """Runs a program and returns its combined stdout and stderr, including interpreter warnings."""
    # A slow host can trigger log warnings, which would change the output.
    program = f"import logging; logging.disable(logging.WARNING)\n{program}"
    # Python emits a `DeprecationWarning` when a process that has threads forks.
    command = [sys.executable, "-X", "dev", "-W", "ignore::DeprecationWarning", "-c", program]
    return subprocess.run(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=120).stdout


@pytest.mark.usefixtures("dwell_server")
def test_first_call_is_thread_safe() -> None:
    assert (
        run("""
import sys, threading
import dwell
sys.setswitchinterval(1e-6)
client, together = dwell.connect(), threading.Barrier(40)
def call():
    together.wait()
    list(client.queues("no-such-queue"))
threads = [threading.Thread(target=call) for _ in range(40)]
for thread in threads: thread.start()
for thread in threads: thread.join()
""")
        == ""
    )


def test_client_survives_fork_and_consumers_stay_in_parent(queue: dwell.Queue) -> None:
    output = run(f"""
import os, sys
import dwell
queue = dwell.connect().queue({queue.name!r})
queue.publish_all(["the same", "the same"])
with queue.consume(prefetch=2) as consumer:
    first = next(consumer)
    if not os.fork():
        for inherited in (consumer.next, first.ack):
            try:
                inherited()
            except dwell.FailedPrecondition:
                print("refused")
        queue.publish("the same")
        with next(queue.consume()) as message:
            print(message.text())
        sys.exit()
    print(os.wait()[1])
    first.ack()
    next(consumer).ack()
queue.publish("the same")
""")
    assert output == "refused\nrefused\nthe same\n0\n"
    totals = queue.describe().totals
    assert (totals.published, totals.delivered, totals.acknowledged) == (4, 3, 3)


def test_a_forked_process_outlives_its_parent_and_its_helper() -> None:
    with DevServer(tls=True, users=True):
        output = run("""
import os, signal
import dwell
helpers, spawn = [], os.posix_spawn
os.posix_spawn = lambda *arguments, **named: helpers.append(spawn(*arguments, **named)) or helpers[-1]
queue = dwell.connect().queue("orphans").declare()
if not os.fork():
    queue.publish(bytes(5_000_000))
    with queue.consume() as consumer:
        message = next(consumer)
        os.kill(helpers[0], signal.SIGKILL)
        queue.publish("later", delay="1h")
        message.ack()
    print(len(message.body), queue.recall_matching(all=True).mutated, queue.delete(), len(helpers))
    try:
        queue.describe()
    except dwell.NotFound:
        print("gone")
""")
    assert output == "5000000 1 0 2\ngone\n"


def test_client_unused_before_fork_works_in_children(queue: dwell.Queue) -> None:
    assert (
        run(f"""
import multiprocessing
import dwell
queue = dwell.connect().queue({queue.name!r})
processes = [multiprocessing.get_context("fork").Process(target=queue.publish, args=["of a child"]) for _ in range(3)]
for process in processes: process.start()
for process in processes: process.join()
queue.publish("of the parent")
""")
        == ""
    )
    assert queue.describe().ready == 4


@pytest.mark.parametrize("patch", ["gevent.monkey.patch_all", "eventlet.monkey_patch"])
def test_greenlets_are_rejected_immediately(patch: str) -> None:
    output = run(f"""
import dwell, {patch.rpartition(".")[0]}
before = dwell.connect("127.0.0.1:1").queue("any")
{patch}()
for attempt in (dwell.connect, before.describe):
    try:
        attempt()
    except RuntimeError as error:
        print(error)
""")
    assert output.count(f"{patch.partition('.')[0]} has patched threads") == 2
