"""Plots the lateness of delayed messages from the results of `make -C bench lateness`.

Usage: plot_lateness.py RESULTS_JSONL IMAGE
"""

import json
import sys
from collections import defaultdict
from pathlib import Path
from statistics import median

import matplotlib.pyplot as plt

WORKLOADS = {
    "d: 10 s delays at 1000/s, 100 B": "1,000 messages/s, each delayed by 10 s",
    "d: 5-15 s delays at 1000/s, 100 B": "1,000 messages/s, delayed by 5 to 15 s",
    "d: 100k due in one second, shuffled, 100 B": "100,000 messages due within one second",
}
SYSTEMS = {"dwell": ("Dwell", "#0072b2"), "nats": ("NATS", "#007a5a"), "rabbitmq": ("RabbitMQ (TTL)", "#c05000")}
STYLE = {
    # An opaque background keeps the text readable on dark pages.
    "savefig.facecolor": "white",
    # A fixed salt makes the same results produce the same file.
    "svg.hashsalt": "lateness",
}


def read(path):
    """Returns each round's metrics by workload and system. Rejects failed rounds, whose omission would bias the plot."""
    results = defaultdict(lambda: defaultdict(list))
    for line in map(json.loads, Path(path).read_text().splitlines()):
        if failure := line.get("failure"):
            sys.exit("{system} failed in `{workload}`: {error}".format(**failure))
        if result := line.get("result"):
            results[result["workload"]][result["system"]].append(result["outcome"]["metrics"])
    if missing := WORKLOADS.keys() - results.keys():
        sys.exit(f"{path} has no results for {sorted(missing)}; run `make -C bench lateness`")
    return results


def duration(ms):
    rounded = float(f"{ms:.2g}")
    return f"{rounded:g} ms" if rounded < 1000 else f"{rounded / 1000:g} s"


def draw_panel(panel, title, rounds_by_system):
    """Draws a line from p50 to p99 for each system."""
    systems = sorted(rounds_by_system)
    for row, system in enumerate(systems):
        _, color = SYSTEMS[system]
        p50, p99 = (median(metrics[f"lateness_{p}_ms"] for metrics in rounds_by_system[system]) for p in ("p50", "p99"))
        panel.plot([p50, p99], [row, row], color=color, linewidth=2)
        for value, fill, offset, align in [(p50, color, -8, "right"), (p99, "white", 8, "left")]:
            panel.plot(value, row, "o", color=color, markerfacecolor=fill, markersize=7, markeredgewidth=1.5)
            panel.annotate(duration(value), (value, row), (offset, 0), textcoords="offset points", ha=align, va="center")
    panel.set_title(title, loc="left", fontsize="medium", fontweight="bold")
    panel.set_yticks(range(len(systems)), [SYSTEMS[system][0] for system in systems])
    panel.set(xscale="log", xmargin=0.13, ylim=(len(systems) - 0.4, -0.6))
    panel.xaxis.set_major_formatter(lambda ms, _: duration(ms))
    panel.grid(axis="x", color="0.9")
    panel.tick_params(which="both", length=0)
    panel.spines[:].set_visible(False)


def main(results_path, image_path):
    results = read(results_path)
    plt.style.use(["default", STYLE])
    rows = [len(results[workload]) for workload in WORKLOADS]
    figure, panels = plt.subplots(len(rows), sharex=True, height_ratios=rows, figsize=(8, 4.4), layout="constrained")
    figure.get_layout_engine().set(w_pad=0.15, h_pad=0.1)
    for panel, (workload, title) in zip(panels, WORKLOADS.items()):
        draw_panel(panel, title, results[workload])
    panels[-1].set_xlabel("Lateness: ● p50, ○ p99 (medians of rounds, log scale, lower is better)", labelpad=8)
    figure.savefig(image_path, metadata={"Date": None})


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
