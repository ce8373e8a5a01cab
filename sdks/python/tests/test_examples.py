"""Runs the programs in `examples` as a user would."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import dwell
from dwell.testing import DevServer

_EXAMPLES = Path(__file__).parent.parent / "examples"


def start(name: str, *arguments: str) -> "subprocess.Popen[str]":
    return subprocess.Popen(
        [sys.executable, str(_EXAMPLES / name), *arguments], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )


def run(name: str, *arguments: str) -> str:
    with start(name, *arguments) as process:
        output, error_messages = process.communicate()
    assert process.returncode == 0, error_messages
    return output


@pytest.mark.usefixtures("dwell_server")
@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("order_timeout.py", ["order 7 is paid and shipped", "order 8 is cancelled"]),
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


@pytest.mark.usefixtures("dwell_server")
def test_pool_example_runs_until_signalled() -> None:
    with start("pool.py") as process:
        assert process.stdout
        sent = {process.stdout.readline() for _ in range(2)}
        process.terminate()
        letters, _ = process.communicate()
    assert sent == {"sent to ada on attempt 1\n", "sent to ben on attempt 3\n"}
    assert (process.returncode, letters) == (0, "missing recipient\n")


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
