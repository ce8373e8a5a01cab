import { useLocation } from "preact-iso/router";
import { api, write } from "../../api/client";
import type { FormValues } from "../../lib/forms";
import { queueHref } from "../../lib/navigation";
import { Field } from "../../ui/controls";
import { ActionDialog } from "../../ui/dialog";
import { changedSettings } from "./form";
import { SettingsFields } from "./SettingsFields";
import { showSaved } from "./saved";

export function CreateQueueDialog() {
  const { route } = useLocation();

  async function create({ queue = "", ...values }: FormValues) {
    const body = changedSettings(values);
    const declared = await write(api.PUT("/api/v1/queues/{queue}", { params: { path: { queue } }, body }));
    showSaved(declared.created ? "The queue was created." : "The queue already exists with these settings.", declared);
    route(queueHref(queue));
  }

  return (
    <ActionDialog title="Create queue" verb="Create" run={create}>
      <Field label="Name">
        <input name="queue" autocomplete="off" required />
      </Field>
      <SettingsFields />
    </ActionDialog>
  );
}
