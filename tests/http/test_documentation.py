"""Checks the reference documentation against a node."""

import os
import re
import subprocess
from pathlib import Path

from support import TIMEOUT

REFERENCE = Path(__file__).parents[2] / "docs/reference"
GUIDE = (REFERENCE / "http-api.md").read_text()


def test_the_examples_run(own_node):
    script = "".join(re.findall(r"```sh\n(.*?)```", GUIDE, re.DOTALL))
    assert "localhost:7604" in script
    command = ["bash", "-euo", "pipefail", "-c", script.replace("localhost:7604", own_node.address("api"))]
    result = subprocess.run(command, env={"PATH": os.environ["PATH"]}, capture_output=True, text=True, timeout=TIMEOUT)
    assert result.returncode == 0, result.stdout + result.stderr
    assert "tea is ready" in result.stdout.splitlines()
    totals = own_node.api.get("/queues/reminders")["totals"]
    assert (totals["acknowledged"], totals["recalled"]) == (1, 1)


def test_all_routes_and_error_codes_are_listed(api):
    rows = re.findall(r"^\| `(/\S+)` \| ([A-Z, ]+) \|", GUIDE, re.MULTILINE)
    assert {(method, path) for path, methods in rows for method in methods.split(", ")} == set(api.operations())
    codes = api.get("/openapi.json")["components"]["schemas"]["ErrorCode"]["enum"]
    assert set(re.findall(r"^\| \d{3} \| `(\w+)`", GUIDE, re.MULTILINE)) == set(codes)


def test_the_stored_openapi_document_is_the_served_one(api):
    assert api.request("GET", "/openapi.json").text == (REFERENCE / "openapi.json").read_text()
