"""Checks the console address and the sample data of `dwell dev --demo`."""

import http.client
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import dwell
from dwell.testing.dev_server import _claim_ports
from dwell.testing.process import environment, exported, run_server


@contextmanager
def demo(directory: Path, port: int) -> Iterator[tuple[dwell.Client, list[str]]]:
    """Runs the demo with TLS and authentication. Yields a client and the output so far."""
    arguments = ["dev", "--demo", "--tls", "--users", "--nodes=1", f"--port={port}", f"--data-dir={directory}"]
    with (
        run_server(arguments, ready="the demo is ready") as output,
        environment(exported(output)),
        dwell.connect() as client,
    ):
        yield client, output


def test_the_demo_serves_the_api_and_seeds_only_once(tmp_path: Path) -> None:
    with ExitStack() as held:
        port = _claim_ports(1, held)
        with demo(tmp_path, port) as (client, output):
            assert f"Web console: https://127.0.0.1:{port + 4}\n" in output
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.load_verify_locations(exported(output)["DWELL_TLS_CA"])
            with closing(http.client.HTTPSConnection("127.0.0.1", port + 4, context=context)) as connection:
                connection.request("GET", "/api/v1/queues")
                assert connection.getresponse().status == 401

            assert sum(client.timeline("730d").queues.values()) > 29_000
            dead_letter = client.queue("webhooks.dead").receive()
            assert dead_letter is not None
            assert dead_letter.deaths[0].reason == "exhausted"
            assert dead_letter.deaths[0].stack_trace.startswith("Traceback")
            assert client.calendar("berlin-office").describe().queues
            client.schedule("nightly-settlement").delete()

        with demo(tmp_path, port) as (client, _):
            schedules = {schedule.name for schedule in client.schedules()}
            assert "monthly-payouts" in schedules
            assert "nightly-settlement" not in schedules
