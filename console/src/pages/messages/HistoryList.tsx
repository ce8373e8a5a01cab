import type { Disposition, History, HistoryEvent, HistoryEventKind } from "../../api/schema";
import { humanize } from "../../lib/format";
import { formatTime } from "../../lib/time";
import { Badge, Empty, type Tone } from "../../ui/feedback";
import { Time } from "../../ui/time";
import { StackTrace } from "./StackTrace";

const TONES: Partial<Record<HistoryEventKind, Tone>> = {
  acknowledged: "success",
  consumer_lost: "warning",
  dropped: "warning",
  evicted: "warning",
  expired: "warning",
  timed_out: "warning",
  exhausted: "danger",
  failed: "danger",
  rejected: "danger",
  unroutable: "danger",
};

const DISPOSITIONS: Record<Disposition, string> = {
  dead_lettered: "Dead-lettered",
  failed: "Kept as failed",
  lost: "Lost: reached no queue",
  retained: "Retained until it can be routed",
};

export function HistoryList({ history: { events, enabled, truncated, complete, since } }: { history: History }) {
  const hint = enabled
    ? "By default, a message without an ID records only failures."
    : "This queue records no history.";
  return (
    <>
      {events.length === 0 ? (
        <Empty title="No recorded events">{hint}</Empty>
      ) : (
        <ol class="events">
          {events.map((event, index) => (
            <EventItem key={index} event={event} />
          ))}
        </ol>
      )}
      {truncated && <footer class="muted small">Only the newest events are shown.</footer>}
      {!complete && since && <footer class="muted small">The history starts at {formatTime(since)}.</footer>}
    </>
  );
}

function EventItem({ event }: { event: HistoryEvent }) {
  return (
    <li data-tone={(event.kind && TONES[event.kind]) ?? "info"}>
      <div class="row">
        <strong>{humanize(event.kind)}</strong>
        {event.attempt && <Badge>Attempt {event.attempt}</Badge>}
        {event.disposition && <Badge tone="danger">{DISPOSITIONS[event.disposition]}</Badge>}
        {event.due_at && <span>due {formatTime(event.due_at)}</span>}
      </div>
      {event.error && <code>{event.error}</code>}
      {event.stack_trace && <StackTrace text={event.stack_trace} />}
      <p class="muted small">
        <Time at={event.at} />
        {event.worker && ` · ${event.worker}`}
      </p>
    </li>
  );
}
