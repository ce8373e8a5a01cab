// Queue settings. They are generated from the protobuf definition, and this file adds shorthands for compound ones.

import type * as proto from "./generated/dwell/v1/queues.js";
import { encodeQueueSettings, type QueueSettings as Settings } from "./generated/settings.js";
import type { Duration } from "./time.js";

/** The settings of a queue. Limits are off by default. In `update`, `null` restores a setting's default. */
export interface QueueSettings extends Omit<Settings, "amqp" | "backoff" | "deadLetter" | "failed" | "history"> {
  /** The delay between attempts. A duration means a fixed delay. */
  backoff?: Settings["backoff"] | Duration;
  /** The destination of rejected, exhausted and expired messages. A string names a queue. Excludes `failed`. */
  deadLetter?: Settings["deadLetter"] | string;
  /** Whether to keep rejected and exhausted messages for `retry` (the default), or their limits. */
  failed?: Settings["failed"] | boolean;
  /** Whether to record message history (the default), or its limits. */
  history?: Settings["history"] | boolean;
}

/** Returns the protobuf settings, and the protobuf names of the fields that `options` mentions. */
export function encodeSettings(options: QueueSettings): { settings: proto.QueueSettings; fields: string[] } {
  const { backoff, deadLetter, failed, history } = options;
  const settings = encodeQueueSettings({
    ...options,
    backoff: typeof backoff === "string" || typeof backoff === "number" ? { base: backoff } : backoff,
    deadLetter: typeof deadLetter === "string" ? { routingKey: deadLetter } : deadLetter,
    failed: typeof failed === "boolean" ? { discard: !failed } : failed,
    history: typeof history === "boolean" ? { disabled: !history } : history,
  });
  const names = (Object.keys(options) as (keyof QueueSettings)[]).filter((name) => options[name] !== undefined);
  return { settings, fields: names.map((name) => encodeQueueSettings.fields[name][0]) };
}
