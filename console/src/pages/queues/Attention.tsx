import { listExpiringCalendars } from "../../api/calendars";
import { listUnhealthyOutboxes, type UnhealthyOutbox } from "../../api/outboxes";
import { POLL_MS, SLOW_POLL_MS, useResource } from "../../api/queries";
import { listQueues } from "../../api/resources";
import { listStoppedSchedules } from "../../api/schedules";
import type { Calendar, Queue, Schedule } from "../../api/schema";
import { formatCount } from "../../lib/format";
import { calendarHref, href, namespace, queueHref, scheduleHref } from "../../lib/navigation";
import { Badge, ErrorNotice, ServerText } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { lateness, needsAttention, QueueStatus } from "./summary";

const ROWS_MAX = 5;

function OutboxRow({ outbox }: { outbox: UnhealthyOutbox }) {
  return (
    <li>
      <div class="row">
        <span>Outbox {outbox.name}</span>
        <Badge tone="danger">{outbox.absent_since ? "No relay" : "Relay problem"}</Badge>
        {outbox.namespace !== namespace && <span class="small">in namespace {outbox.namespace}</span>}
      </div>
      <p class="muted small">
        <ServerText text={outbox.warning} />
      </p>
    </li>
  );
}

function ScheduleRow({ schedule: { name, warnings } }: { schedule: Schedule }) {
  return (
    <li>
      <div class="row">
        <a href={scheduleHref(name)}>Schedule {name}</a>
        <Badge tone="danger">Cannot fire</Badge>
      </div>
      <p class="muted small">
        <ServerText text={warnings.join("; ")} />
      </p>
    </li>
  );
}

function CalendarRow({ calendar: { name, warnings } }: { calendar: Calendar }) {
  return (
    <li>
      <div class="row">
        <a href={calendarHref(name)}>Calendar {name}</a>
        <Badge tone="warning">Holidays run out</Badge>
      </div>
      <p class="muted small">
        <ServerText text={warnings.join("; ")} />
      </p>
    </li>
  );
}

function QueueRow({ queue }: { queue: Queue }) {
  return (
    <li>
      <div class="row">
        <a href={queueHref(queue.name)}>{queue.name}</a>
        <QueueStatus queue={queue} />
        {queue.health.status !== "failing" && queue.oldest_due_at && (
          <span class="small">
            {formatCount(queue.counts.ready)} ready, {lateness(queue)} late
          </span>
        )}
      </div>
      <p class="muted small">
        <ServerText text={queue.health.explanation} />
      </p>
    </li>
  );
}

/**
 * The unhealthy outboxes of all namespaces, the schedules that cannot fire, the queues whose work is not getting done,
 * most harmful first, and the calendars whose dates are running out. Renders nothing if there are none.
 */
export function Attention() {
  const query = { unhealthy_first: true, page_size: ROWS_MAX + 1 };
  const ranked = useResource(["queues", query], () => listQueues(query), { pollMs: POLL_MS });
  const relays = useResource(["outboxes"], () => listUnhealthyOutboxes(namespace, ROWS_MAX + 1), { pollMs: POLL_MS });
  const stopped = useResource(["stopped-schedules"], () => listStoppedSchedules(ROWS_MAX + 1), {
    pollMs: SLOW_POLL_MS,
  });
  const expiring = useResource(["expiring-calendars"], () => listExpiringCalendars(ROWS_MAX + 1), {
    pollMs: SLOW_POLL_MS,
  });

  const queues = ranked.data?.queues.filter(({ health }) => needsAttention(health)) ?? [];
  const outboxes = relays.data ?? [];
  const schedules = stopped.data ?? [];
  const calendars = expiring.data ?? [];
  const loadError = [ranked, relays, stopped, expiring].find(({ data, error }) => !data && error)?.error;
  if (queues.length + outboxes.length + schedules.length + calendars.length === 0 && !loadError) return null;

  const more = queues.length > ROWS_MAX && <a href={href("/queues")}>More late and failing queues</a>;
  return (
    <Card title="Needs attention" actions={more}>
      {loadError && <ErrorNotice error={loadError} />}
      <ul class="attention">
        {outboxes.slice(0, ROWS_MAX).map((outbox) => (
          <OutboxRow key={JSON.stringify([outbox.namespace, outbox.user, outbox.name])} outbox={outbox} />
        ))}
        {outboxes.length > ROWS_MAX && (
          <li class="muted small">
            <p>
              More outboxes need attention. <code>dwell status</code> lists them all.
            </p>
          </li>
        )}
        {schedules.slice(0, ROWS_MAX).map((schedule) => (
          <ScheduleRow key={schedule.name} schedule={schedule} />
        ))}
        {schedules.length > ROWS_MAX && (
          <li class="small">
            <a href={href("/schedules")}>More schedules that cannot fire</a>
          </li>
        )}
        {queues.slice(0, ROWS_MAX).map((queue) => (
          <QueueRow key={queue.name} queue={queue} />
        ))}
        {calendars.slice(0, ROWS_MAX).map((calendar) => (
          <CalendarRow key={calendar.name} calendar={calendar} />
        ))}
        {calendars.length > ROWS_MAX && (
          <li class="small">
            <a href={href("/calendars")}>More calendars whose holidays run out</a>
          </li>
        )}
      </ul>
    </Card>
  );
}
