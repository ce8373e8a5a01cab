import { useState } from "preact/hooks";
import type { QueueSettings } from "../../api/schema";
import { Field, Select } from "../../ui/controls";
import { QueuePicker } from "../../ui/QueuePicker";
import { routesDeadLetters, toForm } from "./form";

const BACKOFF_KINDS = { "": "None", fixed: "Fixed", linear: "Linear", exponential: "Exponential" };

/** The fields for a queue's most common settings. */
export function SettingsFields({ settings }: { settings: QueueSettings }) {
  const values = toForm(settings);
  const [backoff, setBackoff] = useState(values.backoff_kind ?? "");
  const limit = (name: string) => (
    <input name={name} defaultValue={values[name]} type="number" min={1} placeholder="No limit" />
  );
  const duration = (name: string, placeholder: string, required = false) => (
    <input name={name} defaultValue={values[name]} placeholder={placeholder} required={required} autocomplete="off" />
  );
  return (
    <>
      <div class="fields">
        <Field label="Maximum attempts">{limit("attempts_max")}</Field>
        <Field label="Backoff">
          <Select
            name="backoff_kind"
            options={BACKOFF_KINDS}
            value={backoff}
            onChange={(event) => setBackoff(event.currentTarget.value)}
          />
        </Field>
      </div>
      {backoff && (
        <div class="fields">
          <Field label="First retry delay">{duration("backoff_base", "For example, 10s", true)}</Field>
          <Field label="Maximum retry delay">{duration("backoff_cap", "No limit")}</Field>
        </div>
      )}
      {!routesDeadLetters(settings) && (
        <Field label="Dead-letter queue" hint="Receives the messages that fail for good, expire or are evicted.">
          <QueuePicker name="dead_letter" queue={values.dead_letter} placeholder="None" />
        </Field>
      )}
      <div class="fields">
        <Field label="Maximum messages">{limit("messages_max")}</Field>
        <Field label="Maximum concurrency">{limit("concurrency_max")}</Field>
      </div>
      <div class="fields">
        <Field label="Rate limit" hint="Deliveries per interval.">
          {limit("rate_count")}
        </Field>
        <Field label="Rate limit interval">{duration("rate_interval", "1s")}</Field>
      </div>
      <div class="fields">
        <Field label="Work timeout" hint="For streaming consumers.">
          {duration("work_timeout", "No limit")}
        </Field>
        <Field label="Lease timeout" hint="For polling consumers.">
          {duration("lease_timeout", "30s")}
        </Field>
      </div>
    </>
  );
}
