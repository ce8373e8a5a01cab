import type { Disposition, History, HistoryEvent, HistoryEventKind, HistoryGap, JobHistory } from "../../api/schema";
import { humanize } from "../../lib/format";
import { messageHref } from "../../lib/navigation";
import { formatTime } from "../../lib/time";
import { Badge, Empty, type Tone } from "../../ui/feedback";
import { Time } from "../../ui/time";

export const TONES: Partial<Record<HistoryEventKind, Tone>> = {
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

export const DISPOSITIONS: Record<Disposition, string> = {
  dead_lettered: "Dead-lettered",
  failed: "Kept as failed",
  lost: "Lost: reached no queue",
  retained: "Retained until it can be routed",
};

export function HistoryList({ history: { events, enabled, truncated, complete, since } }: { history: History }) {
  const hint = enabled
    ? "By default, a message without an ID is recorded from its first failure."
    : "This queue records no history.";
  return (
    <>
      {events.length === 0 ? <Empty title="No recorded events">{hint}</Empty> : <Events events={events} />}
      {truncated && <footer class="muted small">Only the newest events are shown.</footer>}
      {!complete && since && <footer class="muted small">The history starts at {formatTime(since)}.</footer>}
    </>
  );
}

const GAPS: Record<HistoryGap, string> = {
  denied: "You may not browse this queue.",
  disabled: "This queue records no history.",
  queue_deleted: "This queue was deleted with its history.",
  trimmed: "Earlier events may have been deleted from this queue's history.",
};

/** The events of a job in each queue that it has been in. */
export function JobHistoryList({ history: { stages, truncated } }: { history: JobHistory }) {
  return (
    <>
      {stages.map(({ queue, sequence, events, gap }, index) => (
        <div key={index} class="stage">
          {stages.length > 1 && (
            <h3>{queue && sequence ? <a href={messageHref(queue, sequence)}>In {queue}</a> : "In another queue"}</h3>
          )}
          {(gap || events.length === 0) && (
            <p class="muted">
              {gap ? GAPS[gap] : "No events. By default, a message without an ID has none until it fails."}
            </p>
          )}
          {events.length > 0 && <Events events={events} />}
        </div>
      ))}
      {truncated && (
        <footer class="muted small">The history is too long. Open another of its queues to see more.</footer>
      )}
    </>
  );
}

function Events({ events }: { events: HistoryEvent[] }) {
  return (
    <ol class="events">
      {events.map((event, index) => (
        <EventItem key={index} event={event} />
      ))}
    </ol>
  );
}

function EventItem({ event }: { event: HistoryEvent }) {
  return (
    <li data-tone={(event.kind && TONES[event.kind]) ?? "info"}>
      <div class="row">
        <strong>{humanize(event.kind)}</strong>
        {event.user && <span>by {event.user}</span>}
        {event.attempt && <Badge>Attempt {event.attempt}</Badge>}
        {event.disposition && <Badge tone="danger">{DISPOSITIONS[event.disposition]}</Badge>}
        {event.due_at && <span>due {formatTime(event.due_at)}</span>}
      </div>
      {event.error && <code class="truncate">{event.error}</code>}
      <p class="muted small">
        <Time at={event.at} />
        {event.worker && ` · ${event.worker}`}
      </p>
    </li>
  );
}
