"""Runs Flower and rabbitmqadmin against the management API."""

import json
import os
import re
import shutil
import subprocess
import sys

import pytest
import requests

from support import TIMEOUT, eventually
from support.api import Api
from support.management import COUNTS, fill
from support.node import ADMIN, Node, reserve_port

# Without workers, Flower shows only Celery's default queue.
QUEUE = "celery"
USER, PASSWORD = ADMIN


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with Node(tmp_path_factory.mktemp("tools"), users=True) as node:
        node.wait_until_ready().api.put(f"/queues/{QUEUE}")
        fill(node.api, QUEUE)
        yield node


@pytest.fixture
def flower(broker):
    with reserve_port() as reservation:
        port = reservation.getsockname()[1]
        command = [sys.executable, "-m", "celery", f"--broker=amqp://{USER}:{PASSWORD}@{broker.address('amqp')}//"]
        command += ["flower", "--address=127.0.0.1", f"--port={port}", f"--broker-api={broker.url}/api/"]
        with subprocess.Popen(command, cwd=broker.directory, env={"FLOWER_UNAUTHENTICATED_API": "true"}) as process:
            yield Api(f"http://127.0.0.1:{port}")
            process.kill()


def rabbitmqadmin(program, broker, arguments, *, succeeds=True):
    """Runs a command, and returns its standard output, or its standard error if it is expected to fail."""
    options = ["--host=127.0.0.1", f"--port={broker.port('api')}", f"--username={USER}", f"--password={PASSWORD}"]
    command, env = [*program, *options, *arguments.split()], {"HOME": str(broker.directory)}
    result = subprocess.run(command, env=env, capture_output=True, text=True, timeout=TIMEOUT)
    assert (result.returncode == 0) == succeeds, result.stdout + result.stderr
    return result.stdout if succeeds else result.stderr


def test_flower_shows_queue_lengths(flower):
    def queues():
        try:
            return flower.get("/api/queues/length")["active_queues"]
        except requests.ConnectionError:
            return None

    def page_text():
        return " ".join(re.sub("<[^>]*>", " ", flower.request("GET", "/broker").text).split())

    [queue] = eventually(queues)
    assert queue.items() >= {"name": QUEUE, **COUNTS}.items()
    # The columns are the name, messages, unacknowledged, ready and consumers.
    eventually(lambda: f"{QUEUE} 3 1 2 0" in page_text())


def test_rabbitmqadmin_v1(broker):
    script = shutil.which("rabbitmqadmin-v1")
    assert script, "rabbitmqadmin-v1 is not on PATH; use `make -C tests http`"
    program = [sys.executable, script, "--format=tsv"]
    assert f"{QUEUE}\t3" in rabbitmqadmin(program, broker, "list queues").splitlines()
    assert "/\t3" in rabbitmqadmin(program, broker, "list vhosts").splitlines()
    assert "queue_totals.messages" in rabbitmqadmin(program, broker, "show overview")
    assert json.loads(rabbitmqadmin(program, broker, "--format=raw_json show overview"))[0]["product_name"] == "Dwell"
    error = rabbitmqadmin(program, broker, "declare queue name=new", succeeds=False)
    assert "*** PUT /api/queues/%2F/new is not supported" in error


@pytest.mark.skipif("RABBITMQADMIN_V2" not in os.environ, reason="runs with `make -C tests rabbitmqadmin`")
def test_rabbitmqadmin_v2(broker):
    program = [os.environ["RABBITMQADMIN_V2"], "--non-interactive"]
    assert re.search(rf"{QUEUE}\s+/\s+classic\s.*\s3\s+1\b", rabbitmqadmin(program, broker, "list queues"))
    assert QUEUE in rabbitmqadmin(program, broker, f"queues show --name {QUEUE}")
    assert "/" in rabbitmqadmin(program, broker, "list vhosts").split()
    assert "Dwell" in rabbitmqadmin(program, broker, "show overview")
    for check in ["local_alarms", "cluster_wide_alarms"]:
        rabbitmqadmin(program, broker, f"health_check {check}")
    for command in ["declare queue --name new", "list exchanges"]:
        assert "is not supported" in rabbitmqadmin(program, broker, command, succeeds=False)
