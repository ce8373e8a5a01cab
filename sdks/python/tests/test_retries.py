import os
import signal
from concurrent.futures import CancelledError
from datetime import timedelta

import pytest
from background import receive

import dwell
from dwell.testing import TestServer


def next_delay(server: TestServer, queue: dwell.Queue) -> timedelta:
    """Waits for the only message to be scheduled, and advances the clock to its due time."""
    while not (scheduled := list(queue.browse(state="scheduled"))):
        pass
    delay = scheduled[0].due_at - server.now
    server.advance(delay)
    return delay


@pytest.mark.parametrize("streaming", [False, True])
def test_retry_backs_off(dwell_test_server: TestServer, queue: dwell.Queue, streaming: bool) -> None:
    queue.publish(b"")
    consumer = queue.consume() if streaming else None
    for seconds in (1, 2, 4, 90):
        if seconds == 90:
            queue.update(backoff=dwell.fixed(90))
        with next(consumer) if consumer else receive(queue):
            raise dwell.Retry()
        assert next_delay(dwell_test_server, queue) == timedelta(seconds=seconds)


def test_snooze_uses_no_attempt(dwell_test_server: TestServer, queue: dwell.Queue) -> None:
    queue.update(attempts_max=1)
    queue.publish(b"")
    receive(queue).snooze("1h")
    assert next_delay(dwell_test_server, queue) == timedelta(hours=1)
    with receive(queue):
        raise dwell.Snooze("2h")
    assert next_delay(dwell_test_server, queue) == timedelta(hours=2)
    assert receive(queue).attempt == 1


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (KeyError("to"), "KeyError: 'to'"),
        (TimeoutError(), "TimeoutError"),
        (CancelledError("job"), "CancelledError: job"),
        (OSError("a\nb"), "OSError: a\nb"),
        (ValueError("€" * 5000), "ValueError: " + "€" * 337),
        (dwell.Retry(error="busy"), "busy"),
    ],
    ids=["text", "empty", "cancelled", "multiline", "long", "retry"],
)
def test_dead_letter_names_the_exception(
    client: dwell.Client, queue: dwell.Queue, error: Exception, expected: str, caplog: pytest.LogCaptureFixture
) -> None:
    dead = client.queue(f"{queue.name}-dead").declare()
    queue.update(attempts_max=1, dead_letter=dead)
    queue.publish(b"", id="mail-7")

    @dwell.worker(queue, name="sender")
    def fail(message: dwell.Message) -> None:
        os.kill(os.getpid(), signal.SIGTERM)
        raise error

    dwell.run(fail, client=client)
    with dead.consume() as letters, next(letters) as letter:
        death = letter.deaths[0]
    assert (death.error, death.worker) == (expected, "sender")
    assert ", in fail\n" in death.stack_trace
    assert isinstance(error, dwell.Retry) or "(ID 'mail-7')" in caplog.text
