import subprocess
import sys

import pytest
from celery import Celery, chord
from celery.exceptions import TaskRevokedError

import dwell
from conftest import HERE, SOON_S, eventually, take, worker
from dwell.blocking.loop import LOOP
from dwell.v1 import exchanges_pb2, methods
from dwell.wire.cluster import Idempotency
from tasks import add, app, record, total, work_long


def test_another_process_revokes_tasks_in_every_state_and_any_queue(client: dwell.Client) -> None:
    queue = client.queue("deserted")
    *revoked, kept = (add.apply_async((1, 2), queue=queue.name, countdown=wait) for wait in (None, None, 3600, 3600))
    program = f"from tasks import app; app.control.revoke({[task.id for task in revoked]})"
    with queue.consume(prefetch=1):
        eventually(lambda: queue.describe().leased)
        subprocess.run([sys.executable, "-c", program], cwd=HERE, check=True)
    assert [message.id for message in queue.browse()] == [kept.id]
    assert [task.state for task in revoked] == ["REVOKED"] * 3


@pytest.mark.parametrize("settlement", ["nack", "reject"])
def test_a_task_that_a_worker_gave_back_is_revoked(client: dwell.Client, settlement: str) -> None:
    queue = client.queue(f"given-back-{settlement}")
    task = add.apply_async((1, 2), queue=queue.name)
    getattr(queue.receive(wait=SOON_S), settlement)()
    task.revoke()
    assert (list(queue.browse()), task.state) == ([], "REVOKED")


def test_revoking_a_failed_task_keeps_its_result(client: dwell.Client) -> None:
    queue = client.queue("failed-for-good")
    task = add.apply_async((1, 2), queue=queue.name)
    message = queue.receive(wait=SOON_S)
    assert message
    app.backend.mark_as_failure(task.id, ValueError("declined"))
    message.reject()
    task.revoke()
    assert (list(queue.browse()), task.state) == ([], "FAILURE")


def test_a_task_that_a_delayed_exchange_holds_for_several_queues_is_revoked(client: dwell.Client) -> None:
    request = exchanges_pb2.DeclareExchangeRequest(
        exchange="later", kind=exchanges_pb2.EXCHANGE_KIND_FANOUT, routes_when_due=True
    )
    LOOP.run(client._inner._session.cluster.call(methods.DECLARE_EXCHANGE, request, Idempotency.IDEMPOTENT))
    queues = [client.queue(name).declare() for name in ("held-first", "held-second")]
    for queue in queues:
        client.exchange("later").bind(queue)
        queue.publish("not a task")
    task = add.apply_async((1, 2), exchange="later", routing_key="any", countdown=3600, declare=[])
    assert queues[0].recall(id=task.id).outcome == "held"
    task.revoke()
    assert (list(queues[0].browse(state="scheduled")), task.state) == ([], "REVOKED")


@pytest.mark.usefixtures("client")
def test_revoke_works_with_rpc_results_pickle_and_compression() -> None:
    other = Celery("other", broker="dwell://", backend="rpc://", set_as_current=False)
    other.conf.update(task_serializer="pickle", accept_content=["pickle", "json"], task_compression="gzip")

    @other.task(shared=False)
    def pickled() -> None:
        pass

    task = pickled.apply_async(queue="pickled", countdown=3600)
    task.revoke()
    with pytest.raises(TaskRevokedError):
        task.get(timeout=SOON_S)


def test_tasks_are_revoked_by_stamp(client: dwell.Client) -> None:
    signatures = [add.s(1, 2).set(queue="stamped", countdown=3600) for _ in range(2)]
    for signature, batch in zip(signatures, ("first", "second"), strict=True):
        signature.stamp(batch=batch)
    revoked, kept = (signature.apply_async() for signature in signatures)
    app.control.revoke_by_stamped_headers({"batch": "first"})
    assert [message.id for message in client.queue("stamped").browse()] == [kept.id]
    assert revoked.state == "REVOKED"


@pytest.mark.usefixtures("client")
def test_revocation_of_an_unpublished_task_reaches_a_worker_that_starts_later() -> None:
    links = [add.s(3).set(queue="links") for _ in range(3)]
    links[1].stamp(step="unwanted")
    by_id, by_stamp, kept = ((add.s(1, 2).set(queue="links") | link).apply_async() for link in links)
    by_id.revoke()
    app.control.revoke_by_stamped_headers({"step": "unwanted"})
    with worker("--pool", "solo", "--hostname", "links@test", queues="links"):
        eventually(lambda: by_id.ready() and by_stamp.ready() and kept.ready())
    assert (by_id.state, by_stamp.state, kept.state) == ("REVOKED", "REVOKED", "SUCCESS")


def test_stored_revocations_expire(client: dwell.Client, monkeypatch: pytest.MonkeyPatch) -> None:
    app.control.revoke("lasting")
    monkeypatch.setattr("celery.worker.state.REVOKE_EXPIRES", 0.01)
    app.control.revoke("brief")
    queue = client.queue("celery.revoked")
    eventually(lambda: {"id": "brief"} not in [stored.json() for stored in queue.browse(with_bodies=True)])
    assert {"id": "lasting"} in [stored.json() for stored in queue.browse(state="scheduled", with_bodies=True)]


def test_revoke_spares_other_messages_and_other_workers(client: dwell.Client) -> None:
    task = add.apply_async((1, 2), queue="spared")
    client.queue("spared").publish("not a task", id="order-7")
    app.control.revoke("order-7")
    app.control.revoke(task.id, destination=["one@test"])
    assert client.queue("spared").describe().ready == 2


@pytest.mark.usefixtures("running")
def test_revoking_a_member_fails_its_chord() -> None:
    result = chord([add.s(1, 2), add.s(3, 4).set(countdown=3600)], total.s()).apply_async()
    result.parent.results[1].revoke()
    eventually(result.failed)


@pytest.mark.parametrize("pool", ["prefork", "threads", "solo"])
def test_prefetched_task_does_not_start_after_its_lease_is_revoked(
    client: dwell.Client, records: dwell.Queue, pool: str
) -> None:
    queue = client.queue(f"prefetched-{pool}")
    work_long.apply_async((pool,), queue=queue.name)
    revoked, recalled, moved = (record.apply_async((n,), queue=queue.name) for n in ("revoked", "recalled", "moved"))
    with worker("--pool", pool, "--concurrency", "1", "--hostname", f"{pool}@test", queues=queue.name):
        assert take(records, 1) == [pool]
        eventually(lambda: queue.describe().leased == 4)
        assert queue.recall(id=recalled.id, revoke=True).outcome == "revoked"
        assert queue.reschedule(id=moved.id, delay="1h", revoke=True).outcome == "revoked"
        revoked.revoke()
        record.apply_async(("next",), queue=queue.name)
        # A reply shows that the worker has caught up. A busy solo worker cannot reply, but its task shares the client's
        # event loop, which reads the revocations first.
        assert pool == "solo" or app.control.ping([f"{pool}@test"], timeout=SOON_S)
        client.queue(f"go-on-{pool}").declare().publish(b"")
        assert take(records, 1) == ["next"]
        assert (revoked.state, moved.state) == ("REVOKED", "PENDING")
        assert queue.reschedule(id=moved.id, delay=0)
        assert take(records, 1) == ["moved"]
