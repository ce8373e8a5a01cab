import { useState } from "preact/hooks";
import type { FormValues } from "../../lib/forms";
import { timeZone } from "../../lib/preferences";
import { parseTimeInput, toTimeInput } from "../../lib/time";
import { Field, Select } from "../../ui/controls";

/** Returns the due time that the user entered in `DueFields`. */
export function dueFrom({ delay, due_at }: FormValues) {
  return due_at ? { due_at: parseTimeInput(due_at) } : { delay };
}

/** The inputs for a due time. They start from the `current` one, if there is one. */
export function DueFields({ required, current }: { required?: boolean; current?: string }) {
  const [mode, setMode] = useState(current ? "time" : "delay");
  const initial = current && toTimeInput(current);
  const options = { delay: "After a delay", time: "At a time" };
  return (
    <div class="fields">
      <Field label="Due">
        <Select options={options} value={mode} onInput={(event) => setMode(event.currentTarget.value)} />
      </Field>
      {mode === "delay" ? (
        <Field key="delay" label="Delay" hint="From now, such as 30s, 15m or 2d.">
          <input name="delay" required={required} />
        </Field>
      ) : (
        <Field key="time" label={`Time (${timeZone.value})`}>
          <input name="due_at" type="datetime-local" defaultValue={initial} step={1} max="9999-12-31T00:00" required />
        </Field>
      )}
    </div>
  );
}
