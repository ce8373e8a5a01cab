// Converts between a queue's settings and the fields of its form.

import type { PushSettings, QueueSettings } from "../../api/schema";
import type { FormValues } from "../../lib/forms";
import { parseTimeInput, toTimeInput } from "../../lib/time";
import { FIELDS, type SettingField } from "./fields";

export function toForm(settings: QueueSettings): FormValues {
  const backoff = settings.backoff && { ...settings.backoff, kind: settings.backoff.kind ?? "fixed" };
  const paused_until = settings.paused_until && toTimeInput(settings.paused_until);
  const values = Object.entries({ ...settings, backoff, paused_until }).flatMap(([name, value]): [string, unknown][] =>
    value && typeof value === "object"
      ? Object.entries(value).map(([option, inner]) => [`${name}.${option}`, inner])
      : [[name, value]],
  );
  return Object.fromEntries(values.map(([path, value]) => [path, value ? String(value) : undefined]));
}

function parse(control: SettingField["control"], text: string) {
  if (control === "checkbox") return true;
  if (control === "number") return Number(text);
  return control === "time" ? parseTimeInput(text) : text;
}

/** A setting whose fields are all empty is null, which selects its default. */
function fromForm(values: FormValues, isNew: boolean): Record<string, unknown> {
  const settings: Record<string, unknown> = {};
  for (const [path, { control, immutable }] of Object.entries(FIELDS)) {
    if (immutable && !isNew) continue;
    const [name = path, option] = path.split(".");
    const text = values[path];
    settings[name] ??= null;
    if (!text) continue;
    const value = parse(control, text);
    settings[name] = option ? { ...(settings[name] as object), [option]: value } : value;
  }
  return settings;
}

/** Adds the settings that have no field, because the server replaces `push` as a whole. */
function completePush(edited: PushSettings, current: PushSettings): PushSettings {
  return {
    ...edited,
    headers: current.headers,
    message_headers: current.message_headers,
    keep_previous_secret: current.keep_previous_secret && !edited.unsigned,
  };
}

/** Returns only what the user changed. Sending more would undo concurrent updates, and copy a policy's values. */
export function changedSettings(values: FormValues, current?: QueueSettings): QueueSettings {
  const before = fromForm(toForm(current ?? {}), !current);
  const after = Object.entries(fromForm(values, !current));
  const differing = after.filter(([name, value]) => JSON.stringify(value) !== JSON.stringify(before[name]));

  const changed: QueueSettings = Object.fromEntries(differing);
  if (changed.push && current?.push) changed.push = completePush(changed.push, current.push);
  return changed;
}
