#!/usr/bin/env python3
"""Estimates the overhead of unused features, as a fraction of the instruction count of `publish-and-consume`.

    bench/features.py target/release/dwell-instructions

Run it from the root of the source tree that the binary was built from. Requires valgrind and llvm-addr2line (the
binutils addr2line takes many minutes).

An instruction is attributed to a feature if it comes from one of the feature's files, from another line that mentions
the feature, or from library code that those lines call. The result is an estimate: each line counts in full even if it
also does other work, and the costs of shared code and larger structs are not included.
"""

import collections
import functools
import os
import re
import subprocess
import sys
import tempfile

# Each feature has two patterns: one matches its source files, and the other matches references to it in other files.
FEATURES = {
    "users": (r"src/(auth/|.*user)", r"caller|principal|user|owner|holder"),
    "traces": (r"src/trace", r"trace|publishing\b"),
    "priorities": (r"$^", r"(?i)priority|lanes|aging"),
    "dedupe": (r"/dedupe", r"(?i)dedupe|unique|duplicate"),
}
# The benchmark runs twice, with these numbers of rounds. Subtracting the two instruction counts cancels out fixed costs
# such as startup.
ROUNDS = (1, 3)
ENVIRONMENT = {"GLIBC_TUNABLES": "glibc.cpu.hwcaps=-ERMS", "MIMALLOC_PURGE_DELAY": "-1"}


def profile(program, rounds):
    """Runs the program under callgrind to count its instructions.

    Returns the total count, the count per address (excluding callees), and the count per (call site, callee) pair.
    """
    own, calls, total = collections.Counter(), collections.Counter(), 0
    with tempfile.NamedTemporaryFile("r") as output:
        options = ["--dump-instr=yes", "--compress-pos=no", "--compress-strings=no", "--fair-sched=yes", "--quiet"]
        work = [program, "run", "publish-and-consume", "--rounds", str(rounds)]
        command = ["valgrind", "--tool=callgrind", f"--callgrind-out-file={output.name}", *options, *work]
        subprocess.run(command, check=True, env=os.environ | ENVIRONMENT, stderr=subprocess.DEVNULL)
        is_ours, target = False, None
        for line in output:
            if line.startswith("ob="):
                is_ours = line[3:].strip() == program
            elif line.startswith("calls="):
                target = line.split()[1]
            elif line.startswith("0x"):
                address, _, instructions = line.split()
                total += 0 if target else int(instructions)
                if is_ours and target:
                    calls[address, target] += int(instructions)
                elif is_ours:
                    own[address] += int(instructions)
                target = None
    return total, own, calls


def places(program, addresses):
    """Maps each address to source lines in this repository, starting with the innermost inlined frame."""
    answer = subprocess.run(["llvm-addr2line", "-a", "-i", "-e", program], input="\n".join(addresses), text=True, capture_output=True, check=True)
    found = re.split(r"(?m)^0x[0-9a-f]+\n", answer.stdout)[1:]
    return {address: re.findall(r"(?m)/(crates/[^/]+/src/.*):(\d+)", lines) for address, lines in zip(addresses, found)}


@functools.cache
def lines_of(path):
    if not os.path.exists(path):
        return {}
    with open(path) as file:
        return {str(number): line for number, line in enumerate(file, 1)}


def main():
    program = os.path.realpath(sys.argv[1])
    (total_before, own_before, calls_before), (total, own, calls) = (profile(program, rounds) for rounds in ROUNDS)
    total -= total_before
    own.subtract(own_before)
    calls.subtract(calls_before)
    place = places(program, list({*own, *(address for call in calls for address in call)}))
    for name, (files, words) in FEATURES.items():
        in_files = {address for address, lines in place.items() if any(re.search(files, path) for path, _ in lines)}
        named = {address for address, lines in place.items() if any(re.search(words, lines_of(path).get(line, "")) for path, line in lines[:1])}
        counted, by_line = in_files | named, collections.Counter()
        for address in counted:
            by_line[place[address][0]] += own[address]
        for (address, target), instructions in calls.items():
            # Count only calls into libraries. Otherwise, a wrapper such as a permission check would be charged for all
            # the Dwell code that it calls.
            if address in counted and not place[target]:
                by_line[place[address][0]] += instructions
        print(f"{100 * by_line.total() / total:5.2f} %  {name}")
        for (path, line), instructions in by_line.most_common(3):
            print(f"         {100 * instructions / total:5.2f} %  {path}:{line}")


if __name__ == "__main__":
    main()
