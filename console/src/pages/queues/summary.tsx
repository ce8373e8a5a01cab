import type { Queue, QueueHealth, QueueSettings, RateLimit } from "../../api/schema";
import { now } from "../../lib/clock";
import { formatBytes, formatCount, humanize, plural } from "../../lib/format";
import { formatDuration, toMs } from "../../lib/time";
import { Badge } from "../../ui/feedback";
import { RelativeTime } from "../../ui/time";

const TONES = {
  stalled: "danger",
  failing: "danger",
  late: "warning",
  paused: "warning",
  closed: "info",
  waiting: undefined,
  healthy: "success",
} as const;

/** Returns whether due work is not getting done, and nobody has asked for that. */
export const needsAttention = ({ status }: QueueHealth) =>
  status === "stalled" || status === "failing" || status === "late";

/** Returns the end of a queue's pause, unless it has passed. */
export const pauseEnd = ({ paused_until }: QueueSettings) =>
  paused_until && toMs(paused_until) > now.peek() ? paused_until : undefined;

export const isPaused = (settings: QueueSettings) => Boolean(settings.paused || pauseEnd(settings));

export const statusTone = ({ status }: QueueHealth) => TONES[status ?? "waiting"];

/** Returns the cause, unless it is the brief wait for a worker that any busy queue has. */
export const notableCause = ({ status, cause }: QueueHealth) =>
  status === "waiting" && (cause === "slow_handlers" || cause === "slow_endpoint") ? null : cause;

function statusLabel(health: QueueHealth): string {
  const cause = notableCause(health);
  if (cause === "awaiting_expiry" && health.status === "healthy") return "Healthy: delay queue";
  if (cause && needsAttention(health)) return humanize(`${health.status}: ${cause}`);
  return humanize(cause && health.status === "waiting" ? cause : health.status);
}

export function QueueStatus({ queue: { health, settings, warnings } }: { queue: Queue }) {
  return (
    <span>
      <Badge tone={statusTone(health)}>{statusLabel(health)}</Badge>{" "}
      {isPaused(settings) && health.status === "failing" && <Badge tone="warning">Paused</Badge>}{" "}
      {health.opens_at && (
        <span class="muted small">
          {health.status === "paused" ? "resumes" : "opens"} <RelativeTime at={health.opens_at} upcoming />
        </span>
      )}{" "}
      {settings.push && <Badge tone="info">Push</Badge>}{" "}
      {warnings.length > 0 && <Badge tone="danger">{plural(warnings.length, "warning")}</Badge>}
    </span>
  );
}

/** Returns the age of the oldest ready message. It does not tick between polls, because the message may be gone. */
export function lateness({ oldest_due_at, health }: Queue) {
  if (!oldest_due_at || health.cause === "awaiting_expiry" || health.status === "closed") return null;
  const isLate = health.status === "late" || health.status === "stalled";
  return <span class={isLate ? "late" : "muted"}>{formatDuration(now.peek() - toMs(oldest_due_at))}</span>;
}

/** Returns the counts of failed attempts and messages. */
export function failures({ counts, health }: Queue) {
  const lines = [
    health.recent_failures && `${formatCount(health.recent_failures)} in 5 min`,
    counts.failed && `${formatCount(counts.failed)} kept`,
    counts.retained && `${formatCount(counts.retained)} retained`,
  ].filter(Boolean);
  return lines.length && lines.map((line) => <div key={line}>{line}</div>);
}

const formatRateLimit = ({ count, interval }: RateLimit) => `${formatCount(count)} per ${interval}`;

export function describeLimits(settings: QueueSettings): string {
  const limits = [
    settings.messages_max && plural(settings.messages_max, settings.limits_ready ? "ready message" : "message"),
    settings.bytes_max && formatBytes(settings.bytes_max),
    settings.ready_bytes_max && `${formatBytes(settings.ready_bytes_max)} ready`,
    settings.rate_limit && formatRateLimit(settings.rate_limit),
    settings.group_rate_limit && `${formatRateLimit(settings.group_rate_limit)} per group`,
    settings.concurrency_max && `${formatCount(settings.concurrency_max)} at a time`,
  ];
  return limits.filter(Boolean).join(", ");
}
