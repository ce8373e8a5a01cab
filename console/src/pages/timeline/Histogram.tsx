import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type uPlot from "uplot";
import type { Timeline } from "../../api/schema";
import { plural } from "../../lib/format";
import { theme } from "../../lib/preferences";
import { toMs } from "../../lib/time";
import { Empty } from "../../ui/feedback";
import { barLabel } from "./labels";
import { createPlot, DRAG_MIN, drawTimeline, INSET } from "./plot";
import { barRange, clamp, midpoint, type Range, type TimelineView } from "./range";

const OVERLAY_STYLE = { inset: `${INSET.top}px ${INSET.right}px ${INSET.bottom}px ${INSET.left}px` };

/** The interactive chart. Assistive technology sees a slider whose positions are the bars. */
export function Histogram({ timeline, view, helpId }: { timeline: Timeline; view: TimelineView; helpId: string }) {
  const canvas = usePlot(timeline, view.show);
  const pressedAtX = useRef(0);
  const [cursor, setCursor] = useState<number>();
  const { buckets } = timeline;
  const last = buckets.length - 1;
  const index = clamp(cursor ?? 0, 0, last);
  const bucket = buckets[index];
  if (!bucket) return null;
  const bar = barRange(bucket);
  const label = barLabel(timeline, bucket);
  const messages = (timeline.messages_estimated ? "≈ " : "") + plural(bucket.messages, "message");
  const firings = (timeline.firings_estimated ? "≈ " : "") + plural(bucket.firings, "firing");
  const selected = buckets.findIndex(({ start }) => toMs(start) === view.bar?.from);
  const position = (index: number) => ({
    left: `${(100 * index) / buckets.length}%`,
    width: `${100 / buckets.length}%`,
  });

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
      aria-valuetext={`${messages} and ${firings}, ${label}`}
      onKeyDown={handleKey}
      onFocus={() => setCursor((cursor) => cursor ?? 0)}
      onBlur={() => setCursor(undefined)}
      onPointerMove={(event) => setCursor(indexAt(event))}
      onPointerLeave={() => setCursor(undefined)}
      onPointerDown={(event) => {
        pressedAtX.current = event.clientX;
      }}
      onClick={(event) => {
        if (Math.abs(event.clientX - pressedAtX.current) < DRAG_MIN)
          view.selectBar(barRange(buckets[indexAt(event)] ?? bucket));
      }}
    >
      <div class="histogram-canvas" ref={canvas} />
      <div class="histogram-overlay" style={OVERLAY_STYLE}>
        {!buckets.some((bucket) => bucket.messages || bucket.firings) && (
          <Empty title="Nothing is due in this range">Choose a longer range, or publish a message with a delay.</Empty>
        )}
        {selected >= 0 && <div class="band selected" style={position(selected)} />}
        {cursor !== undefined && (
          <>
            <div class="band" style={position(index)} />
            <div class="tooltip" style={{ "--at": `${(100 * (index + 0.5)) / buckets.length}%` }}>
              <span class="muted">{label}</span>
              <strong class="series messages">{messages}</strong>
              <strong class="series firings">{firings}</strong>
            </div>
          </>
        )}
      </div>
    </div>
  );
}

/** Returns a ref for the element to draw in. New data reuses the plot, so that a poll does not interrupt a drag. */
function usePlot(timeline: Timeline, onDrag: (range: Range) => void) {
  const ref = useRef<HTMLDivElement>(null);
  const [plot, setPlot] = useState<uPlot>();
  const latest = useRef({ timeline, onDrag });
  latest.current = { timeline, onDrag };

  useLayoutEffect(() => {
    const element = ref.current;
    if (!element) return;
    const plot = createPlot(element, () => latest.current);
    const observer = new ResizeObserver(() =>
      plot.setSize({ width: element.clientWidth, height: element.clientHeight }),
    );
    observer.observe(element);
    setPlot(plot);
    return () => {
      observer.disconnect();
      plot.destroy();
    };
  }, []);

  useLayoutEffect(() => {
    if (!plot) return;
    drawTimeline(plot, timeline);
    return theme.subscribe(() => plot.redraw(false));
  }, [plot, timeline]);
  return ref;
}
