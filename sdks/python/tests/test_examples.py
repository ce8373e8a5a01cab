"""The programs in `examples`, run as a user would."""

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
        said, complaints = process.communicate()
    assert process.returncode == 0, complaints
    return said


@pytest.mark.usefixtures("dwell_server")
@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("order_timeout.py", ["order 7 is paid, and shipped", "order 8 is cancelled"]),
        ("nightly.py", ["at 02:30", "next: None", "now, besides: stored"]),
        ("soon.py", ["30 timers, and 5 messages"]),
        ("support.py", ["r2: 'reminder 2', scheduled", "r0 is moved", "would be gone: 3", "are gone: 3"]),
        ("prices.py", ["a pear costs 4", "fruit: pears are cheap", "everything: the market burns\neverything: pears"]),
        ("watch.py", ["watched: 1 ready", "problem: "]),
    ],
)
def test_an_example_says_what_it_should(name: str, expected: list[str]) -> None:
    said = run(name)
    for words in expected:
        assert words in said


@pytest.mark.usefixtures("dwell_server")
def test_an_import_that_runs_again_stores_nothing_and_ends() -> None:
    assert run("import_orders.py") == "10000 are new\nthe sum is 49995000\n"
    assert run("import_orders.py") == "0 are new\nthe sum is 0\n"


@pytest.mark.usefixtures("dwell_server")
def test_the_pool_works_until_it_is_told_to_end() -> None:
    with start("pool.py") as process:
        assert process.stdout
        sent = {process.stdout.readline() for _ in range(2)}
        process.terminate()
        letters, _ = process.communicate()
    assert sent == {"sent to ada at attempt 1\n", "sent to ben at attempt 3\n"}
    assert (process.returncode, letters) == (0, "nobody to send it to\n")


@pytest.mark.usefixtures("dwell_server")
def test_a_backup_is_whole(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    if binary := os.environ.get("DWELL_BINARY"):
        (tmp_path / "dwell").symlink_to(Path(binary).resolve())
        monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    assert "whole" in run("backup.py", str(tmp_path / "backup"))


def test_a_shop_may_only_publish() -> None:
    with DevServer(tls=True, users=True):
        assert "stored as" in run("web_shop.py")
        with dwell.connect(user="shop", password="correct horse") as shop:
            orders = shop.queue("orders-eu")
            for forbidden in (orders.receive, orders.delete, lambda: orders.recall_matching(everything=True)):
                with pytest.raises(dwell.PermissionDenied, match="orders-eu"):
                    forbidden()
