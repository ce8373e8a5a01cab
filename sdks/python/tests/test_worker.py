import asyncio
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from typing import Any

import pytest

import dwell
from dwell.testing import TestServer


def run_until(worker: dwell.Worker[Any], client: dwell.Client, done: threading.Event) -> None:
    """Runs a worker until `done` is set, then stops it with SIGTERM."""

    def send_signal() -> None:
        assert done.wait(60)
        os.kill(os.getpid(), signal.SIGTERM)

    sender = threading.Thread(target=send_signal)
    sender.start()
    dwell.run(worker, client=client)
    sender.join()


async def until(queue: dwell.Queue, holds: Callable[[dwell.QueueInfo], bool]) -> None:
    while not holds(await asyncio.to_thread(queue.describe)):
        pass


def test_handler_outcome_determines_settlement(client: dwell.Client) -> None:
    dead = client.queue("worker-dead").declare()
    queue = client.queue("worker").declare(attempts_max=2, dead_letter=dead, backoff=dwell.fixed("10ms"))
    queue.publish_all(["return", "reject", "retry", "raise"])
    done, seen = threading.Event(), []

    @dwell.worker(queue, concurrency=4)
    def handle(message: dwell.Message) -> None:
        seen.append((message.text(), message.attempt))
        if len(seen) == 6:
            done.set()
        match message.text():
            case "reject":
                raise dwell.Reject("no")
            case "retry" if message.attempt == 1:
                raise dwell.Retry(after="1ms")
            case "raise":
                raise ZeroDivisionError

    run_until(handle, client, done)
    assert sorted(seen) == [("raise", 1), ("raise", 2), ("reject", 1), ("retry", 1), ("retry", 2), ("return", 1)]
    assert {letter.deaths[0].reason for letter in dead.browse()} == {"rejected", "exhausted"}
    assert queue.describe().totals.acknowledged == 2


def test_shutdown_finishes_started_messages_and_requeues_the_rest(queue: dwell.Queue, client: dwell.Client) -> None:
    queue.publish_all(str(number) for number in range(20))
    started = threading.Event()

    @dwell.worker(queue, concurrency=2, prefetch=10)
    def handle(message: dwell.Message) -> None:
        while (info := queue.describe()).leased < 10 and not info.totals.requeued:
            pass
        started.set()
        # Wait for the worker to requeue its prefetched messages, which shows that it has received the signal.
        while not queue.describe().totals.requeued:
            pass

    run_until(handle, client, started)
    info = queue.describe()
    assert (info.leased, info.ready + info.totals.acknowledged) == (0, 20)
    assert info.totals.acknowledged in (1, 2)
    assert all(message.attempt == 0 for message in queue.browse())


def test_signal_delivered_to_another_thread_is_handled(queue: dwell.Queue, client: dwell.Client) -> None:
    queue.publish(b"")
    started = threading.Event()
    worker = dwell.worker(queue)(lambda message: started.set())
    before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
    try:
        run_until(worker, client, started)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def test_worker_runs_in_another_thread_until_stopped(queue: dwell.Queue, client: dwell.Client) -> None:
    queue.publish(b"")
    stop = threading.Event()
    worker = dwell.worker(queue)(lambda message: stop.set())

    with ThreadPoolExecutor(1) as thread:
        thread.submit(dwell.run, worker, client=client, stop=stop).result()

    assert queue.describe().totals.acknowledged == 1


def test_worker_fails_on_missing_queue(client: dwell.Client) -> None:
    worker = dwell.worker("no-such-queue")(lambda message: None)
    with pytest.raises(dwell.NotFound):
        dwell.run(worker, client=client)


def test_asyncio_worker_accepts_coroutine_handlers(queue: dwell.Queue) -> None:
    queue.publish_all(["a", "b"])
    seen = []

    @dwell.aio.worker(queue, concurrency=2)
    async def handle(message: dwell.aio.Message) -> None:
        seen.append(message.text())
        if len(seen) == 2:
            os.kill(os.getpid(), signal.SIGTERM)

    asyncio.run(dwell.aio.run(handle))
    assert sorted(seen) == ["a", "b"]
    assert queue.describe().totals.acknowledged == 2


def test_second_signal_exits_immediately(queue: dwell.Queue) -> None:
    queue.publish(b"")
    program = f"""
import signal, time, dwell
@dwell.worker({queue.name!r})
def handle(message):
    print("begun", flush=True)
    while signal.getsignal(signal.SIGTERM) is not signal.SIG_DFL:
        time.sleep(0.01)
    print("told", flush=True)
    time.sleep(3600)
dwell.run(handle)
"""
    command = [sys.executable, "-c", program]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        assert process.stdout
        assert process.stdout.readline() == "begun\n"
        process.terminate()
        assert process.stdout.readline() == "told\n"
        assert "signal again to exit immediately" in process.stdout.readline()
        process.terminate()
        assert process.wait(60) == -signal.SIGTERM


def test_system_exit_and_stop_iteration_are_handler_failures(queue: dwell.Queue, client: dwell.Client) -> None:
    queue.update(attempts_max=3, backoff=dwell.fixed("10ms"))
    queue.publish(b"")
    done = threading.Event()

    @dwell.worker(queue)
    def handle(message: dwell.Message) -> None:
        match message.attempt:
            case 1:
                sys.exit(1)
            case 2:
                next(iter([]))
            case 3:
                done.set()

    run_until(handle, client, done)
    assert queue.describe().totals.acknowledged == 1


@pytest.mark.parametrize("raised", [asyncio.CancelledError, SystemExit])
def test_handler_raising_cancellation_does_not_spin(queue: dwell.Queue, raised: type[BaseException]) -> None:
    queue.update(backoff=dwell.fixed("1h"))
    queue.publish(b"")
    attempts, started = [], asyncio.Event()

    async def work() -> None:
        @dwell.aio.worker(queue)
        async def handle(message: dwell.aio.Message) -> None:
            attempts.append(message.attempt)
            started.set()
            raise raised

        running = asyncio.create_task(dwell.aio.run(handle, signals=False))
        await started.wait()
        running.cancel()
        await asyncio.wait([running])

    asyncio.run(work())
    assert attempts == [1]
    assert [(message.state, message.attempt) for message in queue.browse()] == [("scheduled", 1)]


def test_queue_backoff_overrides_the_default(dwell_test_server: TestServer, client: dwell.Client) -> None:
    queue = client.queue("jobs").declare(backoff=dwell.fixed("1h"))
    queue.publish(b"", id="a")
    done = threading.Event()

    @dwell.worker(queue)
    def handle(message: dwell.Message) -> None:
        done.set()
        raise ZeroDivisionError

    run_until(handle, client, done)
    assert queue.history(id="a").events[-1].due_at == dwell_test_server.now + timedelta(hours=1)


def test_cancelled_worker_drains_started_messages(queue: dwell.Queue) -> None:
    queue.publish_all(["first", "second"])
    started, seen = asyncio.Event(), []

    @dwell.aio.worker(queue)
    async def handle(message: dwell.aio.Message) -> None:
        started.set()
        await until(queue, lambda info: info.totals.requeued == 1)
        seen.append(message.text())

    async def serve() -> None:
        before = signal.getsignal(signal.SIGTERM)
        async with dwell.aio.connect() as client:
            working = asyncio.create_task(dwell.aio.run(handle, client=client, signals=False))
            await started.wait()
            await until(queue, lambda info: info.leased == 2)
            assert signal.getsignal(signal.SIGTERM) is before
            working.cancel()
            with pytest.raises(asyncio.CancelledError):
                await working
            info = await client.queue(queue.name).describe()
            assert (info.ready, info.leased) == (1, 0)

    asyncio.run(serve())
    assert seen == ["first"]
    assert queue.describe().totals.acknowledged == 1


def test_second_cancellation_stops_worker_immediately(queue: dwell.Queue) -> None:
    queue.publish_all(["begun", "waits"])
    started = asyncio.Event()

    @dwell.aio.worker(queue)
    async def handle(message: dwell.aio.Message) -> None:
        started.set()
        await asyncio.sleep(3600)

    async def serve() -> None:
        working = asyncio.create_task(dwell.aio.run(handle, signals=False))
        await started.wait()
        await until(queue, lambda info: info.leased == 2)
        working.cancel()
        await until(queue, lambda info: info.totals.requeued == 1)
        working.cancel()
        await asyncio.wait([working], timeout=30)
        assert working.cancelled()

    asyncio.run(serve())
    assert [message.attempt for message in queue.browse()] == [0, 0]


def test_invalid_worker_is_rejected_before_consuming(queue: dwell.Queue, client: dwell.Client) -> None:
    async def coroutine(message: dwell.Message) -> None: ...

    with pytest.raises(TypeError, match=r"dwell\.aio"):
        dwell.run(dwell.worker(queue)(coroutine), client=client)
    with pytest.raises(TypeError, match="@worker"):
        dwell.run(lambda message: None, client=client)  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="no worker"):
        dwell.run(client=client)
    with pytest.raises(dwell.InvalidArgument, match="prefetch=1"):
        dwell.worker(queue, concurrency=4, prefetch=1)(lambda message: None)


def test_invalid_disposition_fails_and_exception_is_accepted_as_error(client: dwell.Client) -> None:
    dead = client.queue("verdicts-dead").declare()
    queue = client.queue("verdicts").declare(dead_letter=dead, backoff=dwell.fixed("10ms"))
    queue.publish(b"")
    done = threading.Event()

    @dwell.worker(queue)
    def handle(message: dwell.Message) -> None:
        match message.attempt:
            case 1:
                raise dwell.Retry(after="soon")
            case 2:
                message.nack(delay=-1)
            case 3:
                done.set()
                raise dwell.Reject(ValueError("no order in it"))

    run_until(handle, client, done)
    assert [letter.deaths[0].error for letter in dead.browse()] == ["ValueError: no order in it"]


def test_worker_without_server_stops_on_signal(queue: dwell.Queue) -> None:
    started = threading.Event()

    def watch() -> None:
        while signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
            threading.Event().wait(0.01)
        started.set()

    threading.Thread(target=watch).start()
    with dwell.connect("127.0.0.1:1", timeout="1h") as client:
        run_until(dwell.worker(queue)(lambda message: None), client, started)
