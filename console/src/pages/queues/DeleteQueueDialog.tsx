import { useLocation } from "preact-iso/router";
import { api, write } from "../../api/client";
import type { Queue } from "../../api/schema";
import { formatCount, plural } from "../../lib/format";
import type { FormValues } from "../../lib/forms";
import { href } from "../../lib/navigation";
import { Field } from "../../ui/controls";
import { ActionDialog } from "../../ui/dialog";
import { Notice } from "../../ui/feedback";
import { showToast } from "../../ui/toast";

export function DeleteQueueDialog({ queue: { name, counts, consumers } }: { queue: Queue }) {
  const { route } = useLocation();
  const contents = Object.entries(counts)
    .filter(([state, count]) => state !== "bytes" && count > 0)
    .map(([state, count]) => `${formatCount(count)} ${state}`)
    .join(", ");

  async function remove({ confirmation }: FormValues) {
    if (confirmation !== name) throw new Error(`type \`${name}\` to delete this queue`);
    // A user who saw an empty queue has not agreed to delete the messages that have arrived since.
    const params = { path: { queue: name }, query: { if_empty: !contents } };
    const { messages } = await write(api.DELETE("/api/v1/queues/{queue}", { params }));
    showToast("success", `The queue was deleted with ${plural(messages, "message")}.`);
    route(href("/queues"));
  }

  return (
    <ActionDialog title="Delete queue" verb="Delete" variant="danger" run={remove}>
      <p>
        <code>{name}</code> is deleted permanently, with its bindings and history. {!contents && "It has no messages."}
      </p>
      {contents && <Notice tone="warning">Its messages are deleted too: {contents}.</Notice>}
      {consumers > 0 && <Notice tone="warning">It is in use by {plural(consumers, "consumer")}.</Notice>}
      <Field label="Queue name" hint="Type the name to confirm.">
        <input name="confirmation" autocomplete="off" required />
      </Field>
    </ActionDialog>
  );
}
