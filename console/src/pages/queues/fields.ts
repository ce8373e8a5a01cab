// The form field for each queue setting. A setting or enum value that the API gains is a type error until it is here.

import type { PushSettings, QueueSettings } from "../../api/schema";

/** Pairs the dotted path of each scalar in `T` with its type. */
type Leaves<T, Prefix extends string = ""> = {
  [Name in keyof T & string]: NonNullable<T[Name]> extends object
    ? Leaves<NonNullable<T[Name]>, `${Prefix}${Name}.`>
    : { path: `${Prefix}${Name}`; value: NonNullable<T[Name]> };
}[keyof T & string];

/** The push settings that manage credentials and headers. The form has no fields for them, and an edit keeps them. */
type Kept = "secret" | "keep_previous_secret" | "take_ownership" | "headers" | "message_headers";

type Editable = Omit<QueueSettings, "push"> & { push: Omit<PushSettings, Kept> };

export type Path = Leaves<Editable>["path"];

/** The control for a value. An enum has a label for each option. */
type Control<Value> = [Value] extends [boolean]
  ? "checkbox"
  : [Value] extends [number]
    ? "number"
    : string extends Value
      ? "text" | "time" | "queue"
      : Record<Value & string, string>;

export interface SettingField<Kind = "checkbox" | "number" | "text" | "time" | "queue" | Record<string, string>> {
  label: string;
  control: Kind;
  /** What leaving the field empty means. A field without this, other than a checkbox, is required. */
  empty?: string;
  hint?: string;
  /** The value with which the field starts. */
  initial?: string;
  /** The field that must be filled in for this one to apply. */
  needs?: Path;
  /** Whether the setting is fixed once the queue exists. */
  immutable?: boolean;
}

type Details = Omit<SettingField, "label" | "control" | "empty">;

function field<const Kind>(label: string, control: Kind, empty?: string, details?: Details): SettingField<Kind> {
  return { label, control, empty, ...details };
}

const limit = (label: string, details?: Details) => field(label, "number", "No limit", details);
const flag = (label: string, details?: Details) => field(label, "checkbox", undefined, details);
const required = (label: string, initial: string, needs: Path) => field(label, "text", undefined, { initial, needs });

const BACKOFF_KINDS = { fixed: "Fixed", linear: "Linear", exponential: "Exponential" };
const OVERFLOWS = {
  reject: "Reject new messages",
  drop_head: "Drop the oldest",
  dead_letter_head: "Dead-letter the oldest",
};
const STRATEGIES = { at_least_once: "Retain", at_most_once: "Drop" };

const RETRIES = {
  attempts_max: limit("Maximum attempts"),
  "backoff.kind": field("Backoff", BACKOFF_KINDS, "None"),
  "backoff.base": required("First retry delay", "10s", "backoff.kind"),
  "backoff.cap": field("Maximum retry delay", "text", "No limit", { needs: "backoff.kind" }),
  "backoff.jitter_percent": field("Jitter (percent)", "number", "0", { needs: "backoff.kind" }),
  work_timeout: field("Work timeout", "text", "No limit", { hint: "For streaming consumers." }),
  lease_timeout: field("Lease timeout", "text", "30s", { hint: "For polling consumers." }),
  stalled_after: field("Stalled after", "text", "15m", { hint: "The time that a due message has to succeed." }),
};

const FAILURES = {
  "dead_letter.routing_key": field("Dead-letter queue", "queue", "None", {
    hint: "With an exchange, the routing key.",
  }),
  "dead_letter.exchange": field("Dead-letter exchange", "text", "None"),
  "failed.retention": field("Failed retention", "text", "7d", { hint: "Only without dead-lettering." }),
  "failed.bytes_max": field("Failed size limit (bytes)", "number", "256 MiB"),
  dead_letter_strategy: field("Unroutable dead letters", STRATEGIES, "Default"),
  "failed.discard": flag("Discard failed jobs"),
};

const DELIVERY = {
  concurrency_max: limit("Maximum concurrency"),
  "rate_limit.count": limit("Rate limit", { hint: "Deliveries per interval." }),
  "rate_limit.interval": required("Rate limit interval", "1s", "rate_limit.count"),
  "rate_limit.burst": field("Burst", "number", "1", { needs: "rate_limit.count" }),
  default_delay: field("Default delay", "text", "None"),
  dedupe_window: field("Dedupe window", "text", "5m"),
  single_active_consumer: flag("Single active consumer", { immutable: true }),
  calendar: field("Calendar", "text", "Always open", { hint: "Messages are delivered only while it is open." }),
  paused_until: field("Paused until", "time", "Not paused"),
  paused: flag("Pause deliveries"),
};

const PUSH_FORMATS = { envelope: "JSON envelope", raw: "Raw body" };

const PUSH = {
  "push.url": field("Push URL", "text", "None", { hint: "Clearing it deletes the signing secret and the headers." }),
  "push.format": field("Push format", PUSH_FORMATS, "Default", { needs: "push.url" }),
  "push.concurrency": field("Concurrent requests", "number", "16", { needs: "push.url" }),
  "push.timeout": field("Request timeout", "text", "30s", { needs: "push.url" }),
  "push.retry_after_max": field("Maximum Retry-After", "text", "1h", { needs: "push.url" }),
  "push.unsigned": flag("Send requests without a signature", { hint: "Deletes the secret.", needs: "push.url" }),
};

const SIZE = {
  messages_max: limit("Maximum messages"),
  bytes_max: limit("Maximum size (bytes)"),
  ready_bytes_max: limit("Maximum ready size (bytes)"),
  overflow: field("Overflow", OVERFLOWS, "Default"),
  limits_ready: flag("Count only ready messages toward the maximum"),
};

const ORDER = {
  group_concurrency_max: field("Maximum group concurrency", "number", "1", { hint: "Only 1 keeps a group in order." }),
  "group_rate_limit.count": limit("Group rate limit", { hint: "Deliveries per interval." }),
  "group_rate_limit.interval": required("Group rate limit interval", "1s", "group_rate_limit.count"),
  "group_rate_limit.burst": field("Group burst", "number", "1", { needs: "group_rate_limit.count" }),
  priority_max: field("Maximum priority", "number", "255", { immutable: true }),
  aging: field("Priority aging", "text", "None", { hint: "The wait that is worth one level." }),
  round_robin: flag("Let groups take turns"),
};

const EXPIRY = {
  message_ttl: field("Message TTL", "text", "No limit", { hint: "Expires ready messages." }),
  idle_ttl: field("Idle TTL", "text", "No limit", { hint: "Deletes an empty, unused queue." }),
  idle_discards: flag("Delete an idle queue even if it has messages"),
  auto_delete: flag("Delete the queue and its messages when the last consumer leaves"),
};

const HISTORY = {
  "history.retention": field("History retention", "text", "7d"),
  "history.bytes_max": field("History size limit (bytes)", "number", "16 MiB"),
  "history.all_messages": flag("Also record messages without an ID"),
  "history.disabled": flag("Record no history"),
};

export const SECTIONS: Record<string, Record<string, SettingField>> = {
  Retries: RETRIES,
  "Dead letters and failed jobs": FAILURES,
  Delivery: DELIVERY,
  "HTTP push": PUSH,
  "Size limits": SIZE,
  "Groups and priorities": ORDER,
  Expiry: EXPIRY,
  History: HISTORY,
};

type AllFields = { [Leaf in Leaves<Editable> as Leaf["path"]]: SettingField<Control<Leaf["value"]>> };

export const FIELDS: Record<string, SettingField> = {
  ...RETRIES,
  ...FAILURES,
  ...DELIVERY,
  ...PUSH,
  ...SIZE,
  ...ORDER,
  ...EXPIRY,
  ...HISTORY,
} satisfies AllFields;
