import { useState } from "preact/hooks";
import type { QueueSettings } from "../../api/schema";
import { timeZone } from "../../lib/preferences";
import { Checkbox, Field, Select } from "../../ui/controls";
import { QueuePicker } from "../../ui/QueuePicker";
import { SECTIONS, type SettingField } from "./fields";
import { toForm } from "./form";

/** The fields for all settings of a queue. Without `settings`, the queue is new. */
export function SettingsFields({ settings }: { settings?: QueueSettings }) {
  const [values, setValues] = useState(() => toForm(settings ?? {}));
  function remember({ target }: Event) {
    const { name, type, checked, value } = target as HTMLInputElement;
    setValues((values) => ({ ...values, [name]: type === "checkbox" && !checked ? "" : value }));
  }
  return (
    <div class="sections" onInput={remember}>
      {Object.entries(SECTIONS).map(([title, fields], index) => (
        // A browser cannot point out an invalid field that is hidden.
        <details
          key={title}
          open={index === 0}
          onInvalidCapture={(event) => event.currentTarget.toggleAttribute("open", true)}
        >
          <summary>{title}</summary>
          <div class="fields">
            {Object.entries(fields)
              .filter(([, { needs }]) => !needs || values[needs])
              .map(([name, field]) => (
                <Setting key={name} name={name} field={field} value={values[name]} isNew={!settings} />
              ))}
          </div>
        </details>
      ))}
    </div>
  );
}

interface SettingProps {
  name: string;
  field: SettingField;
  value?: string;
  isNew: boolean;
}

function hintFor({ control, immutable, hint }: SettingField) {
  if (immutable) return "Fixed once the queue exists.";
  return control === "time" ? `In the time zone ${timeZone.value}.` : hint;
}

function Setting({ name, field, value = field.initial ?? "", isNew }: SettingProps) {
  const { label, control, empty, immutable } = field;
  const hint = hintFor(field);
  const shared = { name, disabled: immutable && !isNew };
  if (control === "checkbox") return <Checkbox {...shared} label={label} hint={hint} defaultChecked={Boolean(value)} />;
  const typed = { ...shared, value, placeholder: empty, required: !empty, autocomplete: "off" };
  const inputs = {
    text: <input {...typed} />,
    number: <input {...typed} type="number" min={0} />,
    time: <input {...typed} type="datetime-local" step={1} max="9999-12-31T00:00" />,
    queue: <QueuePicker name={name} queue={value} placeholder={empty} />,
  };
  return (
    <Field label={label} hint={hint}>
      {typeof control === "string" ? (
        inputs[control]
      ) : (
        <Select {...shared} value={value} options={{ "": empty ?? "", ...control }} />
      )}
    </Field>
  );
}
