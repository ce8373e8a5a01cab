import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { MINUTE } from "../../lib/clock";
import { NONE } from "../../lib/format";
import { theme } from "../../lib/preferences";
import { formatDuration, formatTime, toMs } from "../../lib/time";

export interface Chart<Sample> {
  title: string;
  lines: {
    label: string;
    tone: "info" | "success" | "warning" | "danger";
    value: (sample: Sample) => number | undefined;
  }[];
  format: (value: number) => string;
  /** The permitted distances between the ticks of the value axis, in ascending order. */
  steps: [number, ...number[]];
  /** Whether a value is an average since the previous sample, instead of a reading. */
  isAverage?: boolean;
}

/** The shortest time range, which keeps the first minutes of a new queue readable. */
const RANGE_MIN = 5 * MINUTE;

/** A chart whose legend shows the values under the pointer, or else the latest ones. */
export function LineChart<Sample extends { at: string }>({
  chart,
  samples,
}: {
  chart: Chart<Sample>;
  samples: Sample[];
}) {
  const element = useRef<HTMLDivElement>(null);
  const [plot, setPlot] = useState<uPlot>();
  const [cursor, setCursor] = useState<number | null>();

  useEffect(() => {
    const target = element.current;
    if (!target) return;
    const plot = createPlot(target, chart, setCursor);
    const observer = new ResizeObserver(() => plot.setSize({ width: target.clientWidth, height: target.clientHeight }));
    observer.observe(target);
    setPlot(plot);
    return () => {
      observer.disconnect();
      plot.destroy();
    };
  }, [chart]);

  useEffect(() => {
    const endMs = toMs(samples.at(-1)?.at ?? 0);
    // The first sample has no average, but starts the interval of the second.
    const lines = chart.lines.map(({ value }) => samples.map((sample) => value(sample) ?? value(samples[1] ?? sample)));
    plot?.setData([samples.map(({ at }) => toMs(at) - endMs), ...lines]);
  }, [plot, chart, samples]);

  useEffect(() => theme.subscribe(() => plot?.redraw(false)), [plot]);

  const shown = samples.at(cursor ?? -1);
  return (
    <figure class="line-chart" aria-label={chart.title}>
      <div class="row spread">
        <strong>{chart.title}</strong>
        {cursor != null && shown && <span class="muted small">{formatTime(shown.at)}</span>}
      </div>
      <div class="line-chart-canvas" ref={element} />
      <figcaption class="row muted small">
        {chart.lines.map(({ label, tone, value }) => {
          const current = shown && value(shown);
          return (
            <span key={label} class="series" data-tone={tone}>
              {label} {current === undefined ? NONE : chart.format(current)}
            </span>
          );
        })}
      </figcaption>
    </figure>
  );
}

function createPlot<Sample>(element: HTMLElement, chart: Chart<Sample>, onCursor: (index?: number | null) => void) {
  // Colors are looked up on each draw, so that they follow the theme.
  const style = getComputedStyle(element);
  const color = (name: string) => () => style.getPropertyValue(`--${name}`);
  const axis = {
    stroke: color("muted"),
    font: `12px ${style.fontFamily}`,
    ticks: { show: false },
    grid: { stroke: color("border"), width: 1 },
  };
  const paths = chart.isAverage ? uPlot.paths.stepped?.({ align: -1 }) : uPlot.paths.linear?.();
  const options: uPlot.Options = {
    width: element.clientWidth,
    height: element.clientHeight,
    padding: [12, 16, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false } },
    scales: {
      x: { time: false, range: (plot) => [Math.min(plot.data[0][0] ?? 0, -RANGE_MIN), 0] },
      y: { range: (_, __, max) => [0, Math.max(1.1 * max, 4 * chart.steps[0])] },
    },
    series: [{}, ...chart.lines.map(({ tone }) => ({ stroke: color(tone), width: 2, paths, points: { show: false } }))],
    axes: [
      {
        ...axis,
        size: 24,
        incrs: [1, 2, 5, 10, 15, 30, 60].map((minutes) => minutes * MINUTE),
        values: (_, ticks) => ticks.map((tick) => (tick ? `−${formatDuration(-tick)}` : "now")),
      },
      {
        ...axis,
        size: 56,
        space: 24,
        incrs: chart.steps,
        values: (_, ticks) => ticks.map((tick) => chart.format(tick)),
      },
    ],
    hooks: { setCursor: [(plot) => onCursor(plot.cursor.idx)] },
  };
  return new uPlot(options, [[], ...chart.lines.map(() => [])], element);
}
