"""Control characters that a client has supplied, in the output of commands and in the log."""

import json
import re

from support.node import Node

HOSTILE = "a\x1b[31m\r\nforged\x7f\x9b\u202e"
RAW = re.compile(r"[\x00-\x09\x0b-\x1f\x7f-\x9f\u202e]|^\s*forged", re.MULTILINE)


def test_no_command_or_log_prints_a_control_character_or_a_forged_line(tmp_path):
    with Node(tmp_path, users=True, log_level="dwell_server=debug") as node:
        api = node.wait_until_ready().api
        api.put("/queues/q", {})
        message = {"id": HOSTILE, "body": HOSTILE, "headers": {HOSTILE: HOSTILE}, "correlation_id": HOSTILE}
        for _ in range(3):
            api.publish("q", **message)
        failed, finished = (api.receive("q")[0] for _ in range(2))
        api.post("/queues/q/nack", {"leases": [failed["lease"]], "reject": True, "error": HOSTILE, "worker": HOSTILE})
        api.post("/queues/q/ack", {"leases": [finished["lease"]]})
        api.request("GET", "/queues/a%1b%0aforged/messages?state=ready")
        node.cli("schedule", "declare", "s", "--every=1h", "--queue=q", "--body", HOSTILE, "--header", f"k={HOSTILE}")
        node.cli("exchange", "declare", "x", "--kind", "headers")
        node.cli("exchange", "bind", "x", "q", "--header", f"k={HOSTILE}")

        for command in [
            ["list", "q", "--state", "ready", "--with-bodies", "--with-headers"],
            ["list", "q", "--state", "failed"],
            ["get", "q", "--message-id", HOSTILE],
            ["get", "q", str(failed["sequence"])],
            ["list", "--id-prefix", "a"],
            ["list", "q", "--state", "finished"],
            ["errors", "q"],
            ["export", "q"],
            ["schedule", "describe", "s", "--json"],
            ["exchange", "bindings"],
        ]:
            for output in [node.cli(*command), node.cli(*dict.fromkeys([*command, "--json"]))]:
                assert "forged" in output, command
                assert not RAW.search(output), (command, output)
        assert json.loads(node.cli("export", "q").splitlines()[0])["id"] == HOSTILE
        assert not RAW.search(node.cli("consume", "q", "--count=1", "--wait=0"))

        log = node.log()
        assert not RAW.search(log)
        records = [json.loads(line.partition(" dwell::audit: ")[2] or "{}") for line in log.split("\n")]
        assert HOSTILE in [record.get("arguments", {}).get("message_id") for record in records]
