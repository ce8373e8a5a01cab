import time
from datetime import UTC, datetime, timedelta

import pytest
from celery import chain, chord, group

import dwell
from tasks import add, app, now, record, succeed_on_third_attempt, total

pytestmark = pytest.mark.usefixtures("running")
SOON_S = 60
"""A generous timeout, in seconds. All operations in these tests should finish much sooner."""


def noted(client: dwell.Client) -> object:
    message = client.queue("noted").receive(wait=SOON_S)
    assert message
    message.ack()
    return message.json()[0]


def test_task_runs_and_returns_result() -> None:
    assert add.delay(1, 2).get(timeout=SOON_S) == 3


def test_tasks_are_ordered_by_eta_to_the_millisecond(client: dwell.Client) -> None:
    tomorrow = datetime.now(UTC).replace(microsecond=0) + timedelta(days=1)
    times = [tomorrow + timedelta(milliseconds=later) for later in (1200, 701, 700)]
    sent = [(now.apply_async(eta=eta, queue="tomorrow").id, eta) for eta in times]
    assert [(message.id, message.due_at) for message in client.queue("tomorrow").browse()] == sent[::-1]


def test_a_task_runs_after_its_countdown() -> None:
    sent_at = time.time()
    assert now.apply_async(countdown=0.2).get(timeout=SOON_S) >= sent_at + 0.2


def test_a_task_waits_in_the_broker_and_not_in_the_worker(client: dwell.Client) -> None:
    tasks = [add.apply_async((1, 2), countdown=3600) for _ in range(100)]
    assert add.delay(1, 2).get(timeout=SOON_S) == 3
    assert client.queue("celery").describe().scheduled == 100
    assert app.control.inspect(["shared@test"], timeout=SOON_S).scheduled() == {"shared@test": []}
    assert [client.queue("celery").recall(id=task.id).outcome for task in tasks] == ["done"] * 100


def test_a_task_is_retried_until_it_succeeds() -> None:
    assert succeed_on_third_attempt.delay().get(timeout=SOON_S) == 2


def test_chain_propagates_results() -> None:
    assert chain(add.s(1, 2), add.s(3), add.s(4)).apply_async().get(timeout=SOON_S) == 10


def test_a_group_and_a_chord_wait_for_all_of_their_tasks() -> None:
    assert group(add.s(n, n) for n in range(5)).apply_async().get(timeout=SOON_S) == [0, 2, 4, 6, 8]
    assert chord([add.s(n, n) for n in range(5)], total.s()).apply_async().get(timeout=SOON_S) == 20


def test_rescheduled_task_runs_at_its_new_time(client: dwell.Client) -> None:
    task = add.apply_async((1, 2), countdown=3600)
    assert client.queue("celery").reschedule(id=task.id, delay=0)
    assert task.get(timeout=SOON_S) == 3


def test_task_expiring_before_eta_never_runs(client: dwell.Client) -> None:
    record.apply_async(("late",), countdown=3600, expires=0.1)
    record.apply_async(("in time",), countdown=0.6, expires=3600)
    assert noted(client) == "in time"
    assert client.queue("notes").describe().totals.expired == 1


def test_workers_respond_to_control_commands() -> None:
    assert app.control.ping(timeout=SOON_S, destination=["shared@test"]) == [{"shared@test": {"ok": "pong"}}]


def test_workers_publish_events() -> None:
    sent: list[str] = []
    finished: list[str] = []

    def finish(event: dict[str, str]) -> None:
        finished.append(event["uuid"])
        receiver.should_stop = event["uuid"] in sent  # Events from earlier tests may arrive late.

    with app.connection() as connection:
        receiver = app.events.Receiver(connection, handlers={"task-succeeded": finish})
        receiver.on_consume_ready = lambda *_, **__: sent.append(add.delay(1, 2).id)
        receiver.capture(timeout=SOON_S)
    assert finished[-1:] == sent
