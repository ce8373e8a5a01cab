"""The AMQP 1.0 programs, and the lines that each must print when it tests features."""

import asyncio
import difflib
import subprocess
import sys
from pathlib import Path

from cluster import Cluster

# Each request is made for three messages: one that is waiting, one that was never sent, and one that a consumer holds.
COMMON = [
    "delayed: not early",
    "retried: not early",
    "rejected: dead-lettered",
    "reschedule by ID: done unknown leased",
    "recall by ID: done unknown leased",
    "reschedule by header: done unknown leased",
    "recall by header: done unknown leased",
]
MANAGEMENT = [
    "bound: accepted",
    "info: 1 ready, 0 consumers",
    "purged: 1",
    "unbound: released",
]
DELETION = ["deleted: not found"]
SPRING = ["single receives: 20 messages, 0 failed attempts", "missing queue: refused"]
CLIENTS = {
    "spring-boot-starter-amqp": [*COMMON, *SPRING, "default listener: accepted before the handler ran"],
    "spring-boot-starter-amqp-rabbitmq": [*COMMON, *SPRING],
    "rabbitmq-amqp-java": [*COMMON, *MANAGEMENT, "bound with arguments: accepted", "unbound with arguments: released", *DELETION],
    # This client has no API for the arguments of a binding.
    "rabbitmq-amqp-python": [*COMMON, *MANAGEMENT, *DELETION],
    # This client cannot remove a binding that has arguments: the path that it unbinds always names the one without.
    "rabbitmq-amqp-go": [*COMMON, *MANAGEMENT, "bound with arguments: accepted", "unbound with arguments: accepted", *DELETION],
    "qpid-jms": [
        *COMMON,
        "receiveNoWait: null, then ready",
        "transaction: refused",
        "selector: refused",
        "topic: refused",
        "browser: refused",
        "delay and TTL: dead-lettered",
        "delay and TTL without local expiry: delivered",
        "documented example: recalled",
        "text in the CLI: grüße",
    ],
}
# The `dwell queue declare` arguments for the clients that cannot declare queues. Neither client can put a delay in an
# outcome, so their retries wait for the queue's backoff.
JOBS = ["dead", "jobs --dead-letter-queue dead --backoff fixed --backoff-base 1s"]
QUEUES = {
    "spring-boot-starter-amqp": [*JOBS, "singles --attempts-max 2 --dead-letter-queue dead", "automatic", "replies"],
    "qpid-jms": [*JOBS, "expiring --dead-letter-queue dead", "unexpiring", "reminders", "texts"],
}
# Fewer than for 0-9-1, because these programs wait for each outcome before they publish the next message.
MESSAGES = 400
TIMEOUT_S = 60


def declare_queues(cluster: Cluster, client: str) -> None:
    """Declares the program's queues, unless it does so itself."""
    for arguments in QUEUES.get(client, []):
        cluster.cli("queue", "declare", *arguments.split())


async def try_features(dwell: str, client: str, command: list[str], folder: Path) -> bool:
    """Runs a program's feature tests against a follower, prints a summary, and returns whether they passed."""
    async with Cluster(dwell, folder / "features") as cluster:
        declare_queues(cluster, client)
        # `timeout` keeps the output of a program that hangs, which shows how far it got.
        limited = ["timeout", str(TIMEOUT_S), *command, cluster.url("follower")]
        program = await asyncio.to_thread(subprocess.run, limited, cwd=folder / client, capture_output=True, text=True)
        outcomes = program.stdout.splitlines()
        if client == "qpid-jms":
            outcomes += [f"text in the CLI: {message['body']}" for message in cluster.cli("consume", "texts", "--wait", "0")]
    expected = CLIENTS[client]
    passed = program.returncode == 0 and outcomes == expected
    print(f"{client:33} features: {sum(line in outcomes for line in expected)} of {len(expected)}", flush=True)
    if not passed:
        difference = difflib.unified_diff(expected, outcomes, "expected", "printed", lineterm="")
        print(*difference, f"{client}: exit status {program.returncode}", program.stderr[-4000:], sep="\n", file=sys.stderr)
    return passed
