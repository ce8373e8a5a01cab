// Draws the histogram. Firings are stacked on messages, on the same scale.
// The x-axis counts bars, so that days and months of different lengths are equally wide.

import uPlot from "uplot";
import type { Timeline } from "../../api/schema";
import { formatCompact } from "../../lib/format";
import { axisLabels } from "./labels";
import { barRange, type Range } from "./range";
import { stack } from "./stack";

/** The space around the bars, in pixels. */
export const INSET = { top: 12, right: 32, bottom: 48, left: 56 };
/** The distance in pixels that distinguishes a drag from a click. */
export const DRAG_MIN = 6;
/** The width in pixels that a label on the x-axis needs. */
const LABEL_WIDTH = 60;

export interface PlotInput {
  timeline: Timeline;
  onDrag: (range: Range) => void;
}

export function createPlot(element: HTMLElement, latest: () => PlotInput): uPlot {
  const labels = (plot: uPlot) => axisLabels(latest().timeline, (plot.width - INSET.left - INSET.right) / LABEL_WIDTH);
  // Colors are looked up on each draw, so that they follow the theme.
  const style = getComputedStyle(element);
  const color = (name: string) => () => style.getPropertyValue(name);
  const axis = {
    stroke: color("--muted"),
    font: `12px ${style.fontFamily}`,
    ticks: { show: false },
    grid: { show: false },
  };
  const bars = {
    paths: uPlot.paths.bars?.({ size: [0.8, Infinity], radius: 0.08 }),
    width: 0,
    points: { show: false },
  };
  const options: uPlot.Options = {
    width: element.clientWidth,
    height: element.clientHeight,
    padding: [INSET.top, INSET.right, 0, 0],
    legend: { show: false },
    cursor: {
      x: false,
      y: false,
      points: { show: false },
      drag: { setScale: false, dist: DRAG_MIN, click: () => {} },
      bind: { dblclick: () => null },
    },
    scales: {
      x: { time: false, range: () => [0, latest().timeline.buckets.length] },
      y: { auto: false },
    },
    // Both series start at the baseline, so the messages cover the lower part of the firings.
    series: [{}, { ...bars, fill: color("--firings") }, { ...bars, fill: color("--messages") }],
    axes: [
      {
        ...axis,
        size: INSET.bottom,
        splits: (plot) => [...labels(plot).keys()],
        values: (plot) => [...labels(plot).values()],
      },
      {
        ...axis,
        size: INSET.left,
        space: 40,
        grid: { stroke: color("--border"), width: 1, filter: (_, ticks) => ticks.map(countOrNull) },
        values: (_, ticks) => ticks.map((tick) => (countOrNull(tick) === null ? "" : formatCompact(tick))),
      },
    ],
    hooks: { setSelect: [(plot) => finishDrag(plot, latest())] },
  };
  return new uPlot(options, [[], [], []], element);
}

const countOrNull = (tick: number) => (Number.isInteger(tick) ? tick : null);

function finishDrag(plot: uPlot, { timeline, onDrag }: PlotInput) {
  const { left, width } = plot.select;
  plot.setSelect({ left: 0, top: 0, width: 0, height: 0 }, false);
  const [from, to] = [plot.posToVal(left, "x"), plot.posToVal(left + width, "x")];
  const covered = timeline.buckets.filter((_, index) => index + 1 > from && index < to);
  if (width >= DRAG_MIN && covered[0]) onDrag(barRange(covered[0], covered.at(-1)));
}

export function drawTimeline(plot: uPlot, { buckets }: Timeline) {
  const { max, messages, firings } = stack(buckets);
  const centers = buckets.map((_, index) => index + 0.5);
  plot.batch(() => {
    plot.setData([centers, firings, messages]);
    plot.setScale("x", { min: 0, max: buckets.length });
    plot.setScale("y", { min: 0, max });
  });
}
