import { POLL_MS, useResource } from "../../api/queries";
import { getQueue } from "../../api/resources";
import type { DeadLetter, MessageState, Queue } from "../../api/schema";
import { formatBytes, formatCount, formatRate, humanize, NONE } from "../../lib/format";
import { calendarHref, finishedHref, href } from "../../lib/navigation";
import { Loaded, Notice, Warnings } from "../../ui/feedback";
import { Card, Page, Properties, Stat, Stats } from "../../ui/layout";
import { type Column, Table } from "../../ui/table";
import { Time } from "../../ui/time";
import { STATES } from "../messages/search";
import { Bindings } from "./Bindings";
import { Consumers } from "./Consumers";
import { DelayQueues } from "./DelayQueues";
import { Diagnosis } from "./Diagnosis";
import { Graphs } from "./Graphs";
import { Push } from "./Push";
import { QueueActions } from "./QueueActions";
import { describeLimits, lateness, pauseEnd, QueueStatus } from "./summary";

export function QueuePage({ name }: { name: string }) {
  const resource = useResource(["queue", name], () => getQueue(name), { pollMs: POLL_MS });
  const { data } = resource;
  return (
    <Page
      title={name}
      parent={{ title: "Queues", href: href("/queues") }}
      status={data && <QueueStatus queue={data} />}
      actions={data && <QueueActions queue={data} />}
    >
      <Loaded resource={resource}>
        {(queue) => (
          <>
            <Diagnosis queue={queue} />
            <Warnings warnings={queue.warnings} />
            {queue.has_suspect && queue.health.cause !== "suspect" && (
              <Notice tone="info">A message waits for an idle consumer after a crash.</Notice>
            )}
            <DelayQueues queue={name} />
            <Depth queue={queue} />
            <Push queue={queue} />
            <Graphs queue={name} />
            <Consumers queue={queue} />
            <Bindings queue={name} />
            <div class="columns">
              <Activity queue={queue} />
              <Settings queue={queue} />
            </div>
          </>
        )}
      </Loaded>
    </Page>
  );
}

const STATE_LABELS: Partial<Record<MessageState, string>> = {
  failed: "Kept as failed",
  retained: "Retained (no route)",
};

function Depth({ queue }: { queue: Queue }) {
  return (
    <div class="queue-stats">
      <Stats>
        {STATES.map((state) => (
          <Stat
            key={state}
            label={STATE_LABELS[state] ?? humanize(state)}
            value={queue.counts[state]}
            hint={<a href={href("/messages", { queue: queue.name, state })}>List {state}</a>}
          />
        ))}
        <Stat label="Lateness" value={lateness(queue) ?? NONE} hint="oldest ready message" />
        <Stat
          label="Failed attempts"
          value={queue.health.recent_failures}
          hint={`of ${formatCount(queue.health.recent_attempts)} in the last 5 minutes`}
        />
        <Stat
          label="Acknowledged"
          value={queue.totals.acknowledged}
          hint={<a href={finishedHref(queue.name)}>List finished</a>}
        />
      </Stats>
    </div>
  );
}

function Activity({ queue }: { queue: Queue }) {
  const rates: Record<string, number> = queue.rates ?? {};
  const rows = Object.entries(queue.totals).filter(([event, total]) => total > 0 || event in rates);
  const columns: Column<[string, number]>[] = [
    { title: "Messages", cell: ([event]) => humanize(event) },
    { title: "Rate", layout: "end", cell: ([event]) => formatRate(rates[event]) },
    { title: "Total", layout: "end", cell: ([, total]) => total },
  ];
  return (
    <Card title="Activity" actions={<a href={href("/", { queue: queue.name })}>View timeline</a>}>
      <Table rows={rows} columns={columns} rowKey={([event]) => event} />
    </Card>
  );
}

function deadLetterDestination({ exchange, routing_key }: DeadLetter) {
  if (exchange) return `Exchange ${exchange}${routing_key ? `, key ${routing_key}` : ""}`;
  if (!routing_key) return "Routed by their original key";
  return <a href={href("/failed", { queue: routing_key })}>{routing_key}</a>;
}

function Settings({ queue }: { queue: Queue }) {
  const { settings } = queue;
  const { backoff, calendar, failed } = settings;
  const pausedUntil = pauseEnd(settings);
  const values = {
    Limits: describeLimits(settings) || "None",
    Calendar: calendar && <a href={calendarHref(calendar)}>{calendar}</a>,
    "Paused until": pausedUntil && <Time at={pausedUntil} />,
    "Current size": formatBytes(queue.counts.bytes),
    Overflow: humanize(settings.overflow ?? "reject"),
    "Maximum attempts": settings.attempts_max ?? "No limit",
    Backoff:
      backoff && `${humanize(backoff.kind ?? "fixed")}, ${[backoff.base, backoff.cap].filter(Boolean).join(" to ")}`,
    "Dead letters": settings.dead_letter ? deadLetterDestination(settings.dead_letter) : "No destination",
    "Failed jobs": failed && (failed.discard ? "Discarded" : "Kept"),
    "Failed retention": failed?.retention,
    "Failed size limit": failed?.bytes_max && formatBytes(failed.bytes_max),
    "Lease timeout": settings.lease_timeout,
    "Work timeout": settings.work_timeout,
    "Stalled after": settings.stalled_after,
    "Default delay": settings.default_delay,
    "Message TTL": settings.message_ttl,
    "Idle TTL": settings.idle_ttl,
    "Dedupe window": settings.dedupe_window,
    "Priority aging": settings.aging,
    "Maximum group concurrency": settings.group_concurrency_max,
    "Round robin": settings.round_robin && "Yes",
    "Single active consumer": settings.single_active_consumer && "Yes",
    "Auto-delete": settings.auto_delete && "Yes",
    Version: queue.version || undefined,
    Policy: queue.policy,
    Owner: queue.owner,
    Created: <Time at={queue.created_at} />,
  };
  return (
    <Card title="Settings">
      <Properties values={values} />
    </Card>
  );
}
