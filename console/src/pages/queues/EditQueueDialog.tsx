import { api, write } from "../../api/client";
import type { Queue } from "../../api/schema";
import type { FormValues } from "../../lib/forms";
import { ActionDialog } from "../../ui/dialog";
import { Notice } from "../../ui/feedback";
import { changedSettings } from "./form";
import { SettingsFields } from "./SettingsFields";
import { showSaved } from "./saved";

export function EditQueueDialog({ queue: { name, settings, policy, operator_policy } }: { queue: Queue }) {
  async function save(values: FormValues) {
    const body = changedSettings(values, settings);
    if (Object.keys(body).length === 0) return;
    const updated = await write(api.PATCH("/api/v1/queues/{queue}", { params: { path: { queue: name } }, body }));
    showSaved("The settings were saved.", updated);
  }

  return (
    <ActionDialog title="Edit queue" verb="Save" run={save}>
      {(policy || operator_policy) && (
        <Notice tone="info">A policy applies to this queue, and can override these settings.</Notice>
      )}
      <SettingsFields settings={settings} />
    </ActionDialog>
  );
}
