"""Plots lateness, memory, disk use and bytes written over time from the samples of `make -C bench steady`.

Usage: plot_steady.py SAMPLES_JSONL IMAGE
"""

import json
import math
import sys
from pathlib import Path

import matplotlib.pyplot as plt

COLORS = ["#0072b2", "#007a5a", "#c05000"]
STYLE = {
    # An opaque background keeps the text readable on dark pages.
    "savefig.facecolor": "white",
    # A fixed salt makes the same samples produce the same file.
    "svg.hashsalt": "steady",
    "lines.linewidth": 1.2,
}
MIB = 1024**2
GIB = 1024**3


def read(path):
    """Returns the samples and the events."""
    lines = [json.loads(line) for line in Path(path).read_text().splitlines()]
    samples = [line["sample"] for line in lines if "sample" in line]
    events = [line["event"] for line in lines if "event" in line]
    if not samples:
        sys.exit(f"{path} has no samples; run `make -C bench steady`")
    return samples, events


def draw_lateness(panel, minutes, samples):
    for percentile, color in [("p99", "0.1"), ("p50", "0.6")]:
        latenesses = (sample["clients"]["lateness"] for sample in samples)
        values = [lateness[f"{percentile}_ms"] if lateness else math.nan for lateness in latenesses]
        panel.plot(minutes, values, color=color, label=percentile)
    panel.set_yscale("log")
    panel.set_ylim(bottom=min(1, panel.dataLim.ymin))
    panel.yaxis.set_major_formatter("{x:g}")
    panel.yaxis.set_minor_formatter("")


def draw_nodes(panel, minutes, samples, value_of):
    """Draws a line for each node, with a gap where it has no value."""
    for position, color in enumerate(COLORS):
        values = [value_of(sample["nodes"][position]) for sample in samples]
        panel.plot(minutes, values, color=color, label=f"node {position + 1}")


def main(samples_path, image_path):
    samples, events = read(samples_path)
    minutes = [sample["seconds"] / 60 for sample in samples]
    plt.style.use(["default", STYLE])
    figure, panels = plt.subplots(4, sharex=True, figsize=(8, 8), layout="constrained")
    figure.get_layout_engine().set(w_pad=0.15, h_pad=0.1)
    lateness, memory, disk, written = panels

    draw_lateness(lateness, minutes, samples)
    draw_nodes(memory, minutes, samples, lambda node: (node["resident_bytes"] or math.nan) / MIB)
    draw_nodes(disk, minutes, samples, lambda node: node["disk_bytes"] / GIB)
    disk.plot(minutes, [sample["archive_bytes"] / GIB for sample in samples], "--", color="0.4", label="archive")
    draw_nodes(written, minutes, samples, lambda node: node["totals"]["write_call_bytes"] / GIB)
    for panel in (memory, disk, written):
        panel.set_ylim(0, panel.dataLim.ymax * 1.1)

    titles = ["Lateness (ms, log scale)", "Resident memory (MiB)", "Disk use (GiB)", "Total bytes written (GiB)"]
    for panel, title in zip(panels, titles):
        panel.set_title(title, loc="left", fontsize="medium", fontweight="bold")
        panel.legend(loc="lower right", bbox_to_anchor=(1, 1), ncols=4, frameon=False, borderpad=0, fontsize="small")
        panel.grid(axis="y", color="0.9")
        panel.tick_params(which="both", length=0)
        panel.spines[:].set_visible(False)
        if events:
            panel.axvspan(events[0]["seconds"] / 60, events[-1]["seconds"] / 60, color="0.85", zorder=0)

    outage = " (shaded: from the leader's kill until it is ready again)" if events else ""
    written.set_xlabel(f"Minutes{outage}", labelpad=8)
    written.set_xlim(0, minutes[-1])
    figure.savefig(image_path, metadata={"Date": None})


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
