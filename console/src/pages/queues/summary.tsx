import type { Queue, QueueSettings, RateLimit } from "../../api/schema";
import { now } from "../../lib/clock";
import { formatBytes, formatCount, plural } from "../../lib/format";
import { formatDuration, toMs } from "../../lib/time";
import { Badge } from "../../ui/feedback";

export function QueueStatus({ queue: { settings, warnings } }: { queue: Queue }) {
  return (
    <span>
      {settings.paused ? <Badge tone="warning">Paused</Badge> : <Badge tone="success">Active</Badge>}{" "}
      {warnings.length > 0 && <Badge tone="danger">{plural(warnings.length, "warning")}</Badge>}
    </span>
  );
}

/** Returns the age of the oldest ready message. It does not tick between polls, because the message may be gone. */
export function lateness({ oldest_due_at }: Queue) {
  return oldest_due_at && formatDuration(now.peek() - toMs(oldest_due_at));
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
