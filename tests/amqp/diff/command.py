"""The command line and the report, which the tests of both protocols share."""

import argparse
import asyncio
import signal
import sys
import time
from contextlib import nullcontext

import brokers


def parse_arguments(description):
    parser = argparse.ArgumentParser(prog="amqp-diff", description=description)
    add = parser.add_argument
    add(
        "--rabbitmq", required=True, help="conda environment that contains RabbitMQ, or amqp:// URL of a running broker"
    )
    add("--dwell", required=True, help="dwell binary, or amqp:// URL of a running broker")
    add("--scenarios", type=int, default=2000, help="number of scenarios (default: %(default)s)")
    add("--first", type=int, default=1, help="seed of the first scenario (default: %(default)s)")
    add("--seeds", type=int, nargs="+", help="run these seeds instead of a range")
    add("--jobs", type=int, default=32, help="number of concurrent scenarios (default: %(default)s)")
    add("--examples", type=int, default=1, help="failures of each kind to shrink and print (default: %(default)s)")
    add("--shrink", type=int, default=100, help="maximum attempts to shrink a failure (default: %(default)s)")
    add("--ignore", nargs="+", default=[], metavar="FIELD", help="do not compare these headers or properties")
    return parser.parse_args()


async def compare(comparison, generator, options):
    """Prints the differences, and returns whether there are any."""
    seeds = options.seeds or range(options.first, options.first + options.scenarios)
    started, kinds = time.monotonic(), {}
    checks = {seed: asyncio.create_task(comparison.check(seed, generator(seed).scenario())) for seed in seeds}
    for done, (seed, check) in enumerate(checks.items(), 1):
        if difference := await check:
            kinds.setdefault(difference.kind, {})[seed] = difference
        if done % 200 == 0 or done == len(checks):
            print(
                f"{done} scenarios, {comparison.operations} operations, {time.monotonic() - started:.0f} s: "
                f"{sum(map(len, kinds.values()))} differ, {len(comparison.unconfirmed)} unconfirmed"
            )
    print(
        f"{comparison.SKIPPED_LABEL}:",
        ", ".join(f"{name} {count}" for name, count in comparison.skipped.most_common()) or "none",
    )
    print("Unconfirmed seeds:", ", ".join(comparison.unconfirmed) or "none")

    examples = {}
    for kind, failures in sorted(kinds.items(), key=lambda item: -len(item[1])):
        shortest = sorted(failures, key=lambda seed: len(failures[seed].steps))
        print(f"{len(failures):5} {kind}; seeds", *shortest[:12])
        for seed in shortest[: options.examples]:
            examples[seed] = asyncio.create_task(comparison.shrink(failures[seed], options.shrink))
    for seed, example in examples.items():
        difference = await example
        print(f"\nSeed {seed}: {difference.kind}\n{difference}")
    return bool(kinds)


def broker(start, location):
    return nullcontext(location) if location.startswith("amqp://") else start(location)


def main(description, comparison_class, generator):
    options = parse_arguments(description)
    sys.stdout.reconfigure(line_buffering=True)
    # The brokers have their own process groups, so they stop only if this process unwinds.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with broker(brokers.dwell, options.dwell) as dwell, broker(brokers.rabbitmq, options.rabbitmq) as rabbitmq:
        comparison = comparison_class([rabbitmq, dwell], options.jobs, options.ignore)
        return asyncio.run(compare(comparison, generator, options))
