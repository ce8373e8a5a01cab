// Converts between a queue's settings and the fields of its form.

import type { BackoffKind, QueueSettings } from "../../api/schema";
import { type FormValues, optionalNumber } from "../../lib/forms";

/** Whether dead letters are routed by an exchange or by their own key, which the form cannot express. */
export function routesDeadLetters({ dead_letter }: QueueSettings) {
  return Boolean(dead_letter && (dead_letter.exchange || !dead_letter.routing_key));
}

export function toForm(settings: QueueSettings): FormValues {
  const { backoff, rate_limit } = settings;
  const values = {
    attempts_max: settings.attempts_max,
    dead_letter: routesDeadLetters(settings) ? null : settings.dead_letter?.routing_key,
    backoff_kind: backoff && (backoff.kind ?? "fixed"),
    backoff_base: backoff?.base,
    backoff_cap: backoff?.cap,
    messages_max: settings.messages_max,
    concurrency_max: settings.concurrency_max,
    rate_count: rate_limit?.count,
    rate_interval: rate_limit?.interval,
    lease_timeout: settings.lease_timeout,
    work_timeout: settings.work_timeout,
  };
  return Object.fromEntries(Object.entries(values).map(([name, value]) => [name, value?.toString()]));
}

/** Keeps the options of `current` that have no field, such as the backoff's jitter. Null selects a default. */
function fromForm(values: FormValues, current: QueueSettings): QueueSettings {
  const { dead_letter, backoff_kind: kind, backoff_base: base, rate_count, rate_interval: interval = "1s" } = values;
  return {
    attempts_max: optionalNumber(values.attempts_max) ?? null,
    dead_letter: dead_letter ? { routing_key: dead_letter } : null,
    backoff: kind && base ? { ...current.backoff, kind: kind as BackoffKind, base, cap: values.backoff_cap } : null,
    messages_max: optionalNumber(values.messages_max) ?? null,
    concurrency_max: optionalNumber(values.concurrency_max) ?? null,
    rate_limit: rate_count ? { ...current.rate_limit, count: Number(rate_count), interval } : null,
    lease_timeout: values.lease_timeout ?? null,
    work_timeout: values.work_timeout ?? null,
  };
}

/** Returns only what the user changed. Sending more would undo concurrent updates, and copy a policy's values. */
export function changedSettings(values: FormValues, current: QueueSettings): QueueSettings {
  const before: Record<string, unknown> = fromForm(toForm(current), current);
  const after = Object.entries(fromForm(values, current));
  return Object.fromEntries(after.filter(([name, value]) => JSON.stringify(value) !== JSON.stringify(before[name])));
}
