// Queue settings and their protobuf form.

import { enumValue, integer, rejectUnknown, text } from "./convert.js";
import { InvalidArgument } from "./errors.js";
import * as proto from "./generated/dwell/v1/queues.js";
import { type Duration, milliseconds } from "./time.js";

/** A retry policy. */
export interface Backoff {
  /** Defaults to `"fixed"`. */
  kind?: "fixed" | "linear" | "exponential";
  /** The delay before the first retry. */
  base: Duration;
  /** The maximum delay. */
  cap?: Duration;
  /** The maximum percentage by which each delay is randomly shortened, from 0 to 100. */
  jitterPercent?: number;
}

/** A limit of `count` deliveries per `interval` (100 ms to 31 days), of which `burst` (default 1) can start at once. */
export interface RateLimit {
  count: number;
  interval: Duration;
  burst?: number;
}

/** The settings of a queue. Limits are off by default. In `update`, `null` restores a setting's default. */
export interface QueueSettings {
  /** The number of delivery attempts after which a message is dead-lettered or kept as failed. */
  attemptsMax?: number | null;
  /** The delay between attempts. A duration means a fixed delay. */
  backoff?: Backoff | Duration | null;
  /** Whether to keep rejected and exhausted messages for `retry`, or their limits. Defaults to 7 days and 256 MiB. */
  failed?: boolean | { retention?: Duration; bytesMax?: number } | null;
  /** The queue or exchange that receives rejected, exhausted and expired messages. Excludes `failed`. */
  deadLetter?: string | { exchange: string; key?: string } | null;
  /** The time to settle a message from `receive`, from 100 ms to 24 hours. Defaults to 30 seconds. */
  leaseTimeout?: Duration | null;
  /** The time for a consumer or worker to settle a message, at least 100 ms. */
  workTimeout?: Duration | null;
  /** The delay of messages that are published without `delay` or `dueAt`. */
  defaultDelay?: Duration | null;
  /** The time after which a ready message expires. */
  messageTtl?: Duration | null;
  /** The time after which an empty, unused queue is deleted. */
  idleTtl?: Duration | null;
  /** The time for which a `dedupeId` is remembered, at most 7 days. Defaults to 5 minutes. */
  dedupeWindow?: Duration | null;
  /** The waiting time that is worth one priority level, at least 100 ms. */
  aging?: Duration | null;
  /** The maximum number of messages, including scheduled and leased ones. */
  messagesMax?: number | null;
  /** The maximum total size of bodies and headers, in bytes. */
  bytesMax?: number | null;
  /** The action to take when the queue is full. Defaults to `"reject"`. */
  overflow?: "reject" | "drop_head" | "dead_letter_head" | null;
  /** The highest priority, at most 255. Cannot be updated. */
  priorityMax?: number | null;
  /** The maximum rate of deliveries across all consumers. */
  rateLimit?: RateLimit | null;
  /** The maximum rate of deliveries for each group. */
  groupRateLimit?: RateLimit | null;
  /** The maximum number of leased messages across all consumers, up to 1,000,000. */
  concurrencyMax?: number | null;
  /** The maximum number of leased messages for each group, up to 1,000,000. Defaults to 1. */
  groupConcurrencyMax?: number | null;
  /** Whether groups take turns. */
  roundRobin?: boolean | null;
  /** Whether only the first consumer receives messages. Cannot be updated. */
  singleActiveConsumer?: boolean | null;
  /** Whether deliveries are suspended. */
  paused?: boolean | null;
  /** Whether to record message history, or its limits. Defaults to 7 days and 16 MiB. */
  history?: boolean | { retention?: Duration; bytesMax?: number; allMessages?: boolean } | null;
}

const size = (value: number, name: string) => BigInt(integer(value, name, 0, Number.MAX_SAFE_INTEGER));

function rateLimit({ count, interval, burst = 0, ...rest }: RateLimit, name: string): proto.RateLimit {
  rejectUnknown(rest);
  return {
    count: integer(count, `${name}.count`),
    intervalMs: milliseconds(interval, `${name}.interval`),
    burst: integer(burst, `${name}.burst`),
  };
}

function backoff(value: Backoff | Duration): proto.Backoff {
  const policy: Backoff = typeof value === "object" ? value : { base: value };
  const { kind = "fixed", base, cap = 0, jitterPercent = 0, ...rest } = policy;
  rejectUnknown(rest);
  return {
    kind: enumValue(proto.BackoffKind, kind, "backoff.kind"),
    baseMs: milliseconds(base, "backoff.base"),
    capMs: milliseconds(cap, "backoff.cap"),
    jitterPercent: integer(jitterPercent, "backoff.jitterPercent", 0, 100),
  };
}

function deadLetter(value: NonNullable<QueueSettings["deadLetter"]>): proto.DeadLetter {
  if (typeof value === "string") return { exchange: "", routingKey: value };
  const { exchange, key, ...rest } = value;
  rejectUnknown(rest);
  return { exchange: text(exchange, "deadLetter.exchange"), routingKey: key };
}

function failed(value: NonNullable<QueueSettings["failed"]>): proto.FailedSettings {
  if (typeof value === "boolean") return proto.FailedSettings.create({ discard: !value });
  const { retention = 0, bytesMax = 0, ...rest } = value;
  rejectUnknown(rest);
  const retentionMs = milliseconds(retention, "failed.retention");
  return { discard: false, retentionMs, bytesMax: size(bytesMax, "failed.bytesMax") };
}

function history(value: NonNullable<QueueSettings["history"]>): proto.HistorySettings {
  if (typeof value === "boolean") return proto.HistorySettings.create({ disabled: !value });
  const { retention = 0, bytesMax = 0, allMessages = false, ...rest } = value;
  rejectUnknown(rest);
  const retentionMs = milliseconds(retention, "history.retention");
  return { disabled: false, retentionMs, bytesMax: size(bytesMax, "history.bytesMax"), allMessages };
}

type Encoder<Value> = {
  [Field in keyof proto.QueueSettings]-?: [Field, (value: Value, name: string) => proto.QueueSettings[Field]];
}[keyof proto.QueueSettings];

const ENCODERS: { [Name in keyof Required<QueueSettings>]: Encoder<NonNullable<QueueSettings[Name]>> } = {
  attemptsMax: ["attemptsMax", integer],
  backoff: ["backoff", backoff],
  failed: ["failed", failed],
  deadLetter: ["deadLetter", deadLetter],
  leaseTimeout: ["leaseTimeoutMs", milliseconds],
  workTimeout: ["workTimeoutMs", milliseconds],
  defaultDelay: ["defaultDelayMs", milliseconds],
  messageTtl: ["messageTtlMs", milliseconds],
  idleTtl: ["idleTtlMs", milliseconds],
  dedupeWindow: ["dedupeWindowMs", milliseconds],
  aging: ["agingMs", milliseconds],
  messagesMax: ["messagesMax", size],
  bytesMax: ["bytesMax", size],
  overflow: ["overflow", (value, name) => enumValue(proto.Overflow, value, name)],
  priorityMax: ["priorityMax", integer],
  rateLimit: ["rateLimit", rateLimit],
  groupRateLimit: ["groupRateLimit", rateLimit],
  concurrencyMax: ["concurrencyMax", integer],
  groupConcurrencyMax: ["groupConcurrencyMax", integer],
  roundRobin: ["roundRobin", Boolean],
  singleActiveConsumer: ["singleActiveConsumer", Boolean],
  paused: ["paused", Boolean],
  history: ["history", history],
};

/** Returns the protobuf settings, and the protobuf names of the fields that `options` mentions. */
export function encodeSettings(options: QueueSettings): { settings: proto.QueueSettings; fields: string[] } {
  const settings = proto.QueueSettings.create();
  const fields: string[] = [];
  for (const [name, value] of Object.entries(options)) {
    if (!Object.hasOwn(ENCODERS, name)) throw new InvalidArgument(`unknown queue setting \`${name}\``);
    if (value === undefined) continue;
    const [field, encode] = ENCODERS[name as keyof QueueSettings];
    if (value !== null) Object.assign(settings, { [field]: encode(value as never, name) });
    fields.push(field.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`));
  }
  return { settings, fields };
}
