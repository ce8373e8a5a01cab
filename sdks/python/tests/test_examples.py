"""Runs the programs in `examples` as a user would."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

import dwell
from dwell.testing import DevServer, TestServer

_EXAMPLES = Path(__file__).parent.parent / "examples"
_PUSH_DECLARATION = Path(__file__).parents[3] / "examples" / "push" / "declare.py"


@contextmanager
def start(name: str, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, "-u", str(_EXAMPLES / name), *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def read_line(process: subprocess.Popen[str]) -> str:
    assert process.stdout
    return str(process.stdout.readline()).rstrip()


def run(name: str, *arguments: str) -> str:
    with start(name, *arguments) as process:
        output, _ = process.communicate()
    assert process.returncode == 0
    return output


@pytest.mark.usefixtures("dwell_server")
@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("nightly.py", ["at 02:30", "next: None", "triggered manually: stored"]),
        ("soon.py", ["30 timers and 5 messages"]),
        ("support.py", ["r2: 'reminder 2', scheduled", "r0 rescheduled", "would recall: 3", "recalled: 3"]),
        (
            "prices.py",
            ["a pear costs 4", "fruit: pears are cheap", "everything: the market is on fire\neverything: pears"],
        ),
        ("watch.py", ["watched: 1 ready", "warning: "]),
    ],
)
def test_example_prints_expected_output(name: str, expected: list[str]) -> None:
    output = run(name)
    for words in expected:
        assert words in output


@pytest.mark.usefixtures("dwell_server")
def test_import_example_is_idempotent() -> None:
    assert run("import_orders.py") == "10000 are new\nthe sum is 49995000\n"
    assert run("import_orders.py") == "0 are new\nthe sum is 0\n"


@pytest.mark.parametrize(
    ("name", "queue_name", "lines"),
    [
        ("order_timeout.py", "timeouts", ["shipped order-7", "cancelled order-8"]),
        ("retries.py", "invoices", ["the mail server is down", "sent to ada@example.com"]),
        ("jobs.py", "reindex", ["saved two drafts", "the index is busy", "indexed draft 2"]),
    ],
)
def test_worker_example_runs_until_signalled(
    dwell_test_server: TestServer, client: dwell.Client, name: str, queue_name: str, lines: list[str]
) -> None:
    with start(name) as process:
        assert read_line(process) == lines[0]
        # Between two lines of output, one message waits for the clock.
        for line in lines[1:]:
            while not client.queue(queue_name).describe().scheduled:
                assert process.poll() is None
            dwell_test_server.advance("2s")
            assert read_line(process) == line
        process.terminate()
        assert process.wait() == 0


def test_webhook_example_accepts_only_signed_requests(
    dwell_test_server: TestServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WEBHOOK_SECRET", "whsec_" + "A" * 32)
    monkeypatch.setenv("PORT", "0")
    with start("webhook.py") as process:
        url = read_line(process)
        with pytest.raises(HTTPError) as refusal:
            urlopen(url, b'{"body_base64": ""}')
        assert refusal.value.code == 401

        monkeypatch.setenv("HOOKS_URL", url)
        subprocess.run([sys.executable, _PUSH_DECLARATION], check=True)
        dwell_test_server.advance("1s")
        assert read_line(process) == 'received {"order":17}'


@pytest.mark.usefixtures("dwell_server")
def test_backup_example_is_complete(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    if binary := os.environ.get("DWELL_BINARY"):
        (tmp_path / "dwell").symlink_to(Path(binary).resolve())
        monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    assert "written" in run("backup.py", str(tmp_path / "backup"))


def test_web_shop_user_can_only_publish() -> None:
    with DevServer(tls=True, users=True):
        assert "stored as" in run("web_shop.py")
        with dwell.connect(user="shop", password="correct horse") as shop:
            orders = shop.queue("orders-eu")
            for forbidden in (orders.receive, orders.delete, lambda: orders.recall_matching(all=True)):
                with pytest.raises(dwell.PermissionDenied, match="orders-eu"):
                    forbidden()
