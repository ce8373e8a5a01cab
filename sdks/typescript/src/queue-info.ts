import { type EnumName, enumName, toNumbers } from "./convert.js";
import { QueueCounts } from "./generated/dwell/v1/messages.js";
import { QueueHealth, QueueStatus, WaitCause } from "./generated/dwell/v1/queue_health.js";
import { type Queue, QueueTotals } from "./generated/dwell/v1/queues.js";
import { toDate } from "./time.js";

/** A queue's current message counts, and its counters since it was created. */
export interface QueueInfo extends Record<keyof QueueCounts, number> {
  name: string;
  /** The number of ready messages that additional workers could start, given the queue's limits and groups. */
  deliverable: number;
  consumers: number;
  status: EnumName<typeof QueueStatus>;
  /** The main reason for the status, if there is anything to report. */
  cause: EnumName<typeof WaitCause> | undefined;
  /** The status, its cause and the remedy, in sentences. */
  explanation: string;
  /** The time at which delivery resumes, if the queue's calendar is closed or `pausedUntil` has not passed. */
  opensAt: Date | undefined;
  paused: boolean;
  /** The highest version that the queue was declared with. */
  version: number;
  totals: Record<keyof QueueTotals, number>;
  /** Configuration problems that cause messages to be lost or retained. */
  warnings: string[];
}

export function decodeQueueInfo(queue: Queue): QueueInfo {
  const { name, counts, totals, deliverable, consumers, warnings, settings, version } = queue;
  const { status, cause, explanation, opensAtMs } = QueueHealth.create(queue.health);
  return {
    name,
    ...toNumbers(QueueCounts.create(counts)),
    totals: toNumbers(QueueTotals.create(totals)),
    paused: settings?.paused ?? false,
    deliverable: Number(deliverable),
    consumers,
    status: enumName(QueueStatus, status),
    cause: cause ? enumName(WaitCause, cause) : undefined,
    explanation,
    opensAt: opensAtMs ? toDate(opensAtMs) : undefined,
    warnings,
    version,
  };
}
