import { useLocation } from "preact-iso/router";
import { api, write } from "../../api/client";
import { type FormValues, optionalNumber } from "../../lib/forms";
import { queueHref } from "../../lib/navigation";
import { Field } from "../../ui/controls";
import { ActionDialog } from "../../ui/dialog";
import { QueuePicker } from "../../ui/QueuePicker";
import { showToast } from "../../ui/toast";

export function CreateQueueDialog() {
  const { route } = useLocation();

  async function create({ queue = "", attempts_max, messages_max, dead_letter }: FormValues) {
    const body = {
      attempts_max: optionalNumber(attempts_max),
      messages_max: optionalNumber(messages_max),
      dead_letter: dead_letter ? { routing_key: dead_letter } : undefined,
    };
    const { created } = await write(api.PUT("/api/v1/queues/{queue}", { params: { path: { queue } }, body }));
    showToast("success", created ? "The queue was created." : "The queue already exists with these settings.");
    route(queueHref(queue));
  }

  return (
    <ActionDialog title="Create queue" verb="Create" run={create}>
      <Field label="Name">
        <input name="queue" autocomplete="off" required />
      </Field>
      <div class="fields">
        <Field label="Maximum attempts">
          <input name="attempts_max" type="number" min={1} placeholder="No limit" />
        </Field>
        <Field label="Maximum messages">
          <input name="messages_max" type="number" min={1} placeholder="No limit" />
        </Field>
      </div>
      <Field label="Dead-letter queue" hint="Without one, failed messages stay in the queue for 7 days.">
        <QueuePicker name="dead_letter" placeholder="None" />
      </Field>
    </ActionDialog>
  );
}
