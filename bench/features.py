#!/usr/bin/env python3
"""What features cost those who do not use them: their share of the counted instructions of `publish-and-consume`.

    bench/features.py target/release/dwell-bench

It needs valgrind and LLVM's addr2line (that of binutils takes many minutes), and is run from the top of the tree that the program was built from. An instruction counts for a feature
if it is compiled from one of its files, or from a line elsewhere that names it; with what libraries do for such a line. It is an estimate:
a line counts whole, whatever else it does; and it does not see what a feature costs in code that all share, or by making a struct larger.
"""

import collections
import functools
import os
import re
import subprocess
import sys
import tempfile

# Its files, and the words by which other files speak of it.
FEATURES = {
    "users": (r"src/(access/|asker|user|owner|login)", r"caller|asker|user|owner|holder"),
    "traces": (r"src/trace", r"trace|publishing\b"),
    "priorities": (r"$^", r"(?i)priority|lanes|aging"),
    "dedupe": (r"src/dedupe", r"(?i)dedupe|unique|duplicate"),
}
# Two runs, as for `make instructions`: what they have in common goes out of the difference.
ROUNDS = (1, 3)
ENVIRONMENT = {"GLIBC_TUNABLES": "glibc.cpu.hwcaps=-ERMS", "MIMALLOC_PURGE_DELAY": "-1"}


def profile(program, rounds):
    """All instructions; and of the program's addresses what each took itself, and what the calls from there took, by their targets."""
    own, calls, total = collections.Counter(), collections.Counter(), 0
    with tempfile.NamedTemporaryFile("r") as output:
        options = ["--dump-instr=yes", "--compress-pos=no", "--compress-strings=no", "--fair-sched=yes", "--quiet"]
        work = [program, "instructed", "publish-and-consume", "--rounds", str(rounds)]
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
    """The lines of this tree that each address is compiled from, the innermost first."""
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
            # Code of this tree counts by its own lines, or what a gate lets through would count for the gate.
            if address in counted and not place[target]:
                by_line[place[address][0]] += instructions
        print(f"{100 * by_line.total() / total:5.2f} %  {name}")
        for (path, line), instructions in by_line.most_common(3):
            print(f"         {100 * instructions / total:5.2f} %  {path}:{line}")


if __name__ == "__main__":
    main()
