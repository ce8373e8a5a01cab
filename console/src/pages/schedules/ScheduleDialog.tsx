import { useId, useState } from "preact/hooks";
import { useLocation } from "preact-iso/router";
import { api, read, write } from "../../api/client";
import { useResource } from "../../api/queries";
import type { ScheduleDefinition, ScheduleDetails } from "../../api/schema";
import { capitalize } from "../../lib/format";
import { type FormValues, useDebounced } from "../../lib/forms";
import { scheduleHref } from "../../lib/navigation";
import { timeZone, ZONES } from "../../lib/preferences";
import { Field, Select } from "../../ui/controls";
import { ActionDialog } from "../../ui/dialog";
import { Empty, Loaded, Warnings } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { QueuePicker } from "../../ui/QueuePicker";
import { showToast } from "../../ui/toast";
import { RECURRENCES, toMessage, toTiming, toValues, WHEN_CLOSED } from "./form";
import { LOOKAHEAD, Upcoming } from "./Upcoming";

const KINDS = Object.fromEntries(RECURRENCES.map(({ kind, label }) => [kind, label]));
const MISFIRES = { once: "Fire once", skip: "Skip", all: "Fire all" };
const OVERLAPS = { allow: "Allow", skip: "Skip" };
const STATES = { active: "Active", paused: "Paused" };

/** Edits `schedule`, or creates one if it is absent. */
export function ScheduleDialog(props: { schedule?: ScheduleDetails }) {
  const { route } = useLocation();
  // The page keeps polling, but an edit is based on the revision that filled the form.
  const [schedule] = useState(props.schedule);
  const original = schedule?.definition ?? { cron: "0 9 * * MON-FRI", time_zone: timeZone.value };
  const [values, setValues] = useState(() => toValues(original));
  const settled = useDebounced(values);

  async function save(values: FormValues) {
    const name = schedule?.name ?? values.name ?? "";
    const query = { if_revision: schedule?.revision, paused: values.state === "paused" };
    const params = { path: { schedule: name }, query };
    const body = { ...toTiming(original, values), message: toMessage(original, values) };
    await write(api.PUT("/api/v1/schedules/{schedule}", { params, body }));
    showToast("success", "The schedule was saved.");
    if (!schedule) route(scheduleHref(name));
  }

  return (
    <ActionDialog
      title={schedule ? `Edit ${schedule.name}` : "Create schedule"}
      verb="Save"
      run={save}
      onInput={setValues}
    >
      <div class="columns">
        <div class="stack">
          {!schedule && (
            <div class="fields">
              <Field label="Name">
                <input name="name" autocomplete="off" required />
              </Field>
              <Field label="Initial state">
                <Select name="state" options={STATES} value={values.state ?? "active"} />
              </Field>
            </div>
          )}
          <TimingFields values={values} />
          <MessageFields message={original.message} />
        </div>
        <Card title="Preview">
          {settled.kind && settled[settled.kind] ? (
            <Preview timing={toTiming(original, settled)} />
          ) : (
            <Empty title="Enter a recurrence" />
          )}
        </Card>
      </div>
    </ActionDialog>
  );
}

function TimingFields({ values }: { values: FormValues }) {
  const zonesId = useId();
  const { kind, label, hint, hasZone } = RECURRENCES.find(({ kind }) => kind === values.kind) ?? RECURRENCES[0];
  return (
    <>
      <div class="fields">
        <Field label="Recurrence">
          <Select name="kind" options={KINDS} value={kind} />
        </Field>
        <Field label={label} hint={hint}>
          <input name={kind} value={values[kind] ?? ""} autocomplete="off" required />
        </Field>
      </div>
      {hasZone && (
        <Field label="Time zone">
          <input name="time_zone" list={zonesId} value={values.time_zone ?? ""} placeholder="UTC" />
        </Field>
      )}
      <datalist id={zonesId}>
        {ZONES.map((zone) => (
          <option key={zone} value={zone} />
        ))}
      </datalist>
      <div class="fields">
        <Field label="Missed firings">
          <Select name="misfire" options={MISFIRES} value={values.misfire} />
        </Field>
        <Field label="Overlapping runs">
          <Select name="overlap" options={OVERLAPS} value={values.overlap} />
        </Field>
      </div>
      <div class="fields">
        <Field label="Calendar">
          <input name="calendar" value={values.calendar ?? ""} autocomplete="off" placeholder="None" />
        </Field>
        {values.calendar && (
          <Field label="When closed">
            <Select name="when_closed" options={WHEN_CLOSED} value={values.when_closed ?? "skip"} />
          </Field>
        )}
      </div>
    </>
  );
}

function MessageFields({ message }: Pick<ScheduleDefinition, "message">) {
  return (
    <>
      {message?.exchange ? (
        <div class="fields">
          <Field label="Exchange">
            <input name="exchange" defaultValue={message.exchange} required />
          </Field>
          <Field label="Routing key">
            <input name="routing_key" defaultValue={message.routing_key ?? ""} />
          </Field>
        </div>
      ) : (
        <Field label="Queue">
          <QueuePicker name="queue" queue={message?.queue ?? ""} required />
        </Field>
      )}
      <Field label={message?.encoding === "base64" ? "Body (Base64)" : "Body"}>
        <textarea name="body" rows={3} defaultValue={message?.body ?? ""} />
      </Field>
    </>
  );
}

function Preview({ timing }: { timing: ScheduleDefinition }) {
  const load = () =>
    read(api.POST("/api/v1/schedule-preview", { params: { query: { next_max: LOOKAHEAD } }, body: timing }));
  const resource = useResource(["preview", timing], load, { keepPrevious: true });
  return (
    <Loaded resource={resource}>
      {({ description, warnings, next_due: times }) => (
        <>
          <p role="status">{capitalize(description)}</p>
          <Warnings warnings={warnings} />
          <Upcoming times={times} zone={timing.time_zone} />
        </>
      )}
    </Loaded>
  );
}
