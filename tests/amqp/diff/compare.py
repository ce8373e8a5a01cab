"""Finds, confirms and shrinks differences between two brokers."""

import asyncio
from collections import Counter
from dataclasses import dataclass

from pika.data import LongLong

from runner import Run

CONFIRMATION_SLOWDOWNS = (4, 10)
SHRINKING_SLOWDOWNS = (1, 3)
OPTIONAL_FIELDS = (
    "channel",
    "delivery",
    "mandatory",
    "multiple",
    "no_ack",
    "shared",
    "arguments",
    "headers",
    "properties",
)
# A difference in one of these explains differences in the details, so it determines the kind.
MAIN_FIELDS = ("error", "replies", "deliveries", "ready")


@dataclass
class Difference:
    steps: list  # RabbitMQ's steps, up to the first that differs.
    values: dict  # RabbitMQ's and Dwell's values, by subject and field.
    note: str

    @property
    def scenario(self):
        return [step.operation for step in self.steps]

    @property
    def kind(self):
        names = {name for _, name in self.values}
        return next((f"{name} after {self.scenario[-1]['op']}" for name in MAIN_FIELDS if name in names), min(names))

    def __str__(self):
        lines = []
        for step in self.steps:
            fields = " ".join(f"{name}={value!r}" for name, value in step.operation.items() if name != "op")
            received = [
                item
                for (_, name), items in step.observed.items()
                if name in ("replies", "deliveries")
                for item in items
            ]
            notes = "; ".join(filter(None, [step.note, *(item for item in received if not item.endswith("Ok"))]))
            lines.append(f"  {step.operation['op']} {fields}" + (f"  # {notes}" if notes else ""))
        main = {key: pair for key, pair in self.values.items() if key[1] in MAIN_FIELDS}
        for (subject, name), (expected, actual) in (main or self.values).items():
            lines.append(f"  => {subject}, {name}: RabbitMQ {expected}, Dwell {actual}")
        if self.note and self.note != self.steps[-1].note:
            lines.append(f"  => Dwell: {self.note}")
        return "\n".join(lines)


class Comparison:
    SKIPPED_LABEL = "Skipped operations"

    def __init__(self, urls, jobs, ignored):
        self.urls, self.slots, self.ignored = urls, asyncio.Semaphore(jobs), ignored
        self.operations, self.skipped, self.unconfirmed = 0, Counter(), []

    async def play(self, scenario, slowdown=1):
        return await asyncio.gather(*(Run(url, slowdown).play(scenario) for url in self.urls))

    def first_difference(self, rabbitmq, dwell):
        for index, (expected, actual) in enumerate(zip(rabbitmq.steps, dwell.steps, strict=False)):
            pairs = {
                key: (show(expected.observed.get(key)), show(actual.observed.get(key)))
                for key in expected.observed | actual.observed
                if key[1] not in self.ignored
            }
            if values := {key: pair for key, pair in pairs.items() if pair[0] != pair[1]}:
                return Difference(rabbitmq.steps[: index + 1], values, actual.note)
        return None

    async def check(self, seed, scenario):
        """Returns the first difference in a scenario, if slower runs confirm it."""
        async with self.slots:
            rabbitmq, dwell = await self.play(scenario)
            self.operations += len(rabbitmq.steps)
            self.skipped += rabbitmq.skipped
            if not (suspected := self.first_difference(rabbitmq, dwell)):
                return None
            if not (difference := await self.confirm(scenario)):
                self.unconfirmed.append(f"{seed} ({suspected.kind})")
            return difference

    async def confirm(self, scenario, slowdowns=CONFIRMATION_SLOWDOWNS):
        """Returns the first difference of the last run, if every run has one."""
        for slowdown in slowdowns:
            if not (difference := self.first_difference(*await self.play(scenario, slowdown))):
                return None
        return difference

    async def shrink(self, original, attempts):
        """Returns a difference of the same kind with fewer operations and fields, trying at most `attempts` removals."""
        best, scenario = original, dict(enumerate(original.scenario))
        async with self.slots:
            while attempts:
                before = scenario
                for paths in removals(scenario):
                    candidate = without(scenario, paths)
                    if candidate == scenario or not attempts:
                        continue
                    attempts -= 1
                    difference = await self.confirm(candidate.values(), SHRINKING_SLOWDOWNS)
                    if difference and difference.kind == original.kind:
                        best, scenario = difference, candidate
                if scenario == before:
                    break
            return original if best is original else await self.confirm(best.scenario) or original


def show(value):
    """Formats a value for comparison. The width of an integer matters to clients in typed languages."""
    if isinstance(value, list):
        return f"[{', '.join(map(show, value))}]"
    return f"{value}L" if isinstance(value, LongLong) else repr(value)


def removals(scenario):
    """Yields the parts of a scenario to try removing, largest first, as lists of paths."""
    indexes = list(reversed(scenario))
    for size in (8, 3, 1):
        for start in range(0, len(indexes), size):
            yield [(index,) for index in indexes[start : start + size]]
    for name in OPTIONAL_FIELDS:
        yield [(index, name) for index in indexes]
    for index, operation in scenario.items():
        for name, value in operation.items():
            if isinstance(value, dict):
                yield from ([(index, name, key)] for key in value)


def without(tree, paths):
    return {
        key: without(value, [path[1:] for path in paths if path[0] == key]) if isinstance(value, dict) else value
        for key, value in tree.items()
        if (key,) not in paths
    }
