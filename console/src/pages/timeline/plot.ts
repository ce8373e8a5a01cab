// Draws the histogram. Messages rise above the baseline, and firings hang below it on a scale of their own.

import uPlot from "uplot";
import type { Timeline } from "../../api/schema";
import { DAY, MINUTE, SECOND, YEAR } from "../../lib/clock";
import { formatCompact } from "../../lib/format";
import { barRange, fullRange, midpoint, type Range } from "./range";

/** The space around the bars, in pixels. */
export const INSET = { top: 12, right: 56, bottom: 48, left: 56 };
/** The distance in pixels that distinguishes a drag from a click. */
export const DRAG_MIN = 6;
/** The height of the firings relative to that of the messages. */
const FIRINGS_HEIGHT = 0.16;

// The columns are the tick interval, the label, and the suffixes for a new year, month, day, hour, minute and second.
const DATE = "\n{MMM} {D}";
const TIME_LABELS = [
  [YEAR, "{YYYY}", null, null, null, null, null, null, 1],
  [28 * DAY, "{MMM}", "\n{YYYY}", null, null, null, null, null, 1],
  [DAY, "{MMM} {D}", "\n{YYYY}", null, null, null, null, null, 1],
  [MINUTE, "{HH}:{mm}", DATE, null, DATE, null, null, null, 1],
  [SECOND, "{HH}:{mm}:{ss}", DATE, null, DATE, null, null, null, 1],
];

export function createPlot(element: HTMLElement, utc: boolean, onDrag: (range: Range) => void): uPlot {
  // Colors are looked up on each draw, so that they follow the theme.
  const style = getComputedStyle(element);
  const color = (name: string) => () => style.getPropertyValue(name);
  const axis = {
    stroke: color("--muted"),
    font: `12px ${style.fontFamily}`,
    ticks: { show: false },
    grid: { show: false },
  };
  const bars = { paths: uPlot.paths.bars?.({ size: [0.8, Infinity], radius: 0.2 }), width: 0, points: { show: false } };
  const options: uPlot.Options = {
    width: element.clientWidth,
    height: element.clientHeight,
    padding: [INSET.top, 0, 0, 0],
    ms: 1,
    tzDate: (ms) => (utc ? uPlot.tzDate(new Date(ms), "Etc/UTC") : new Date(ms)),
    legend: { show: false },
    cursor: {
      x: false,
      y: false,
      points: { show: false },
      drag: { setScale: false, dist: DRAG_MIN, click: () => {} },
      bind: { dblclick: () => null },
    },
    scales: { messages: { auto: false }, firings: { auto: false } },
    series: [
      {},
      { ...bars, scale: "messages", fill: color("--messages") },
      { ...bars, scale: "firings", fill: color("--firings") },
    ],
    axes: [
      { ...axis, size: INSET.bottom, space: 80, values: TIME_LABELS },
      {
        ...axis,
        scale: "messages",
        size: INSET.left,
        space: 40,
        grid: { stroke: color("--border"), width: 1, filter: (_, ticks) => ticks.map(countOrNull) },
        values: (_, ticks) => ticks.map((tick) => (countOrNull(tick) === null ? "" : formatCompact(Math.abs(tick)))),
      },
      {
        ...axis,
        scale: "firings",
        side: 1,
        size: INSET.right,
        stroke: color("--warning"),
        splits: (_, __, min) => [min],
        values: (plot, ticks) =>
          ticks.map((tick) =>
            plot.data[2]?.some(Boolean) ? `${formatCompact(-tick)}\n${tick === -1 ? "firing" : "firings"}` : "",
          ),
      },
    ],
    hooks: { setSelect: [(plot) => finishDrag(plot, onDrag)] },
  };
  return new uPlot(options, [[], [], []], element);
}

const countOrNull = (tick: number) => (tick >= 0 && Number.isInteger(tick) ? tick : null);

function finishDrag(plot: uPlot, onDrag: (range: Range) => void) {
  const { left, width } = plot.select;
  plot.setSelect({ left: 0, top: 0, width: 0, height: 0 }, false);
  if (width >= DRAG_MIN) onDrag({ from: plot.posToVal(left, "x"), to: plot.posToVal(left + width, "x") });
}

export function drawTimeline(plot: uPlot, timeline: Timeline) {
  const { messages, firings } = timeline;
  const { from, to } = fullRange(timeline);
  const messagesMax = 1.05 * Math.max(...messages, 4);
  const firingsMax = Math.max(...firings, 1);
  // Bars have a minimum height, so that a single message remains visible next to a million.
  const data: uPlot.AlignedData = [
    messages.map((_, index) => midpoint(barRange(timeline, index))),
    messages.map((count) => count && Math.max(count, messagesMax / 100)),
    firings.map((count) => count && -Math.max(count, firingsMax / 100 / FIRINGS_HEIGHT)),
  ];
  plot.batch(() => {
    plot.setData(data);
    plot.setScale("x", { min: from, max: to });
    plot.setScale("messages", { min: -messagesMax * FIRINGS_HEIGHT, max: messagesMax });
    plot.setScale("firings", { min: -firingsMax, max: firingsMax / FIRINGS_HEIGHT });
  });
}
