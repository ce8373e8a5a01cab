import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type uPlot from "uplot";
import type { Timeline } from "../../api/schema";
import { plural } from "../../lib/format";
import { theme, usesUtc } from "../../lib/preferences";
import { formatTime } from "../../lib/time";
import { Empty } from "../../ui/feedback";
import { createPlot, DRAG_MIN, drawTimeline, INSET } from "./plot";
import { barRange, clamp, formatRange, fullRange, midpoint, type Range, type TimelineView } from "./range";

/** The interactive chart. Assistive technology sees a slider whose positions are the bars. */
export function Histogram({ timeline, view, helpId }: { timeline: Timeline; view: TimelineView; helpId: string }) {
  const canvas = usePlot(timeline, usesUtc.value, view.show);
  const pressedAtX = useRef(0);
  const [cursor, setCursor] = useState<number>();
  const last = timeline.messages.length - 1;
  const index = clamp(cursor ?? 0, 0, last);
  const bar = barRange(timeline, index);
  const messages = plural(timeline.messages[index] ?? 0, "message");
  const firings = plural(timeline.firings[index] ?? 0, "firing");

  function indexAt(event: MouseEvent & { currentTarget: HTMLElement }) {
    const { left, width } = event.currentTarget.getBoundingClientRect();
    const fraction = (event.clientX - left - INSET.left) / (width - INSET.left - INSET.right);
    return clamp(Math.floor(fraction * (last + 1)), 0, last);
  }

  const keys: Record<string, () => void> = {
    ArrowLeft: () => setCursor(index - 1),
    ArrowRight: () => setCursor(index + 1),
    Home: () => setCursor(0),
    End: () => setCursor(last),
    PageUp: () => view.pan(-1),
    PageDown: () => view.pan(1),
    "+": () => view.zoom(0.5, midpoint(bar)),
    "-": () => view.zoom(2, midpoint(bar)),
    Enter: () => view.selectBar(bar),
    Escape: () => view.selectBar(),
  };

  function handleKey(event: KeyboardEvent) {
    const action = keys[event.key];
    if (!action || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    action();
  }

  return (
    <div
      class="histogram"
      role="slider"
      tabIndex={0}
      aria-label="Timeline bar"
      aria-describedby={helpId}
      aria-valuemin={0}
      aria-valuemax={last}
      aria-valuenow={index}
      aria-valuetext={`${messages} and ${firings}, ${formatRange(bar)}`}
      onKeyDown={handleKey}
      onFocus={() => setCursor((cursor) => cursor ?? 0)}
      onBlur={() => setCursor(undefined)}
      onPointerMove={(event) => setCursor(indexAt(event))}
      onPointerLeave={() => setCursor(undefined)}
      onPointerDown={(event) => {
        pressedAtX.current = event.clientX;
      }}
      onClick={(event) => {
        if (Math.abs(event.clientX - pressedAtX.current) < DRAG_MIN) view.selectBar(barRange(timeline, indexAt(event)));
      }}
    >
      <div class="histogram-canvas" ref={canvas} />
      <div class="histogram-overlay" style={INSET}>
        {![...timeline.messages, ...timeline.firings].some(Boolean) && (
          <Empty title="Nothing is due in this range">Choose a longer range, or publish a message with a delay.</Empty>
        )}
        {view.bar && <div class="band selected" style={position(timeline, view.bar)} />}
        {cursor !== undefined && (
          <div class="band" style={position(timeline, bar)}>
            <div class="tooltip" data-side={index > last / 2 ? "left" : "right"}>
              <strong class="series messages">{messages}</strong>
              <strong class="series firings">{firings}</strong>
              <span class="muted">
                {formatTime(bar.from)} to
                <br />
                {formatTime(bar.to)}
              </span>
            </div>
          </div>
        )}
      </div>
    </div>
  );
}

function position(timeline: Timeline, range: Range) {
  const { from, to } = fullRange(timeline);
  const percent = (ms: number) => `${(100 * ms) / (to - from)}%`;
  return { left: percent(range.from - from), width: percent(range.to - range.from) };
}

/** Returns a ref for the element to draw in. New data reuses the plot, so that a poll does not interrupt a drag. */
function usePlot(timeline: Timeline, utc: boolean, onDrag: (range: Range) => void) {
  const ref = useRef<HTMLDivElement>(null);
  const [plot, setPlot] = useState<uPlot>();
  const latestOnDrag = useRef(onDrag);
  latestOnDrag.current = onDrag;

  useLayoutEffect(() => {
    const element = ref.current;
    if (!element) return;
    const plot = createPlot(element, utc, (range) => latestOnDrag.current(range));
    const observer = new ResizeObserver(() =>
      plot.setSize({ width: element.clientWidth, height: element.clientHeight }),
    );
    observer.observe(element);
    setPlot(plot);
    return () => {
      observer.disconnect();
      plot.destroy();
    };
  }, [utc]);

  useLayoutEffect(() => {
    if (!plot) return;
    drawTimeline(plot, timeline);
    return theme.subscribe(() => plot.redraw(false));
  }, [plot, timeline]);
  return ref;
}
