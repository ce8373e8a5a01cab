import { Eraser, Pause, Pencil, Play, Send, Trash2 } from "lucide-preact";
import { api, write } from "../../api/client";
import type { IdempotencyHeader } from "../../api/queries";
import type { Queue } from "../../api/schema";
import { type FormValues, parseHeaders } from "../../lib/forms";
import { Field } from "../../ui/controls";
import { ActionDialog, DialogButton } from "../../ui/dialog";
import { Permitted } from "../../ui/Permitted";
import { showToast } from "../../ui/toast";
import { BulkDialog } from "../messages/BulkDialog";
import { DueFields, dueFrom } from "../messages/DueFields";
import { DeleteQueueDialog } from "./DeleteQueueDialog";
import { EditQueueDialog } from "./EditQueueDialog";
import { isPaused } from "./summary";

export function QueueActions({ queue: details }: { queue: Queue }) {
  const queue = details.name;
  const paused = isPaused(details.settings);
  const verb = paused ? "Resume" : "Pause";
  const body = { paused: !paused, paused_until: null };
  const toggle = () => write(api.PATCH("/api/v1/queues/{queue}", { params: { path: { queue } }, body }));
  const pauseDialog = (
    <ActionDialog title={`${verb} queue`} verb={verb} run={toggle}>
      <p>{paused ? "Consumers receive messages again." : "The queue keeps accepting messages, but delivers none."}</p>
    </ActionDialog>
  );
  const purgeDialog = (
    <BulkDialog title="Purge queue" operation={{ queue, kind: "recall", body: { all: true } }}>
      <p>Purging recalls all messages, including those that are scheduled for later.</p>
    </BulkDialog>
  );
  return (
    <>
      <Permitted to="configure" on={queue}>
        <DialogButton label={verb} icon={paused ? Play : Pause} dialog={pauseDialog} />
        <DialogButton label="Edit" icon={Pencil} dialog={<EditQueueDialog queue={details} />} />
        <DialogButton label="Delete" icon={Trash2} variant="danger" dialog={<DeleteQueueDialog queue={details} />} />
      </Permitted>
      <Permitted to="recall" on={queue}>
        <DialogButton label="Purge" icon={Eraser} variant="danger" dialog={purgeDialog} />
      </Permitted>
      <Permitted to="publish" on={queue}>
        <DialogButton label="Publish message" icon={Send} variant="primary" dialog={<PublishDialog queue={queue} />} />
      </Permitted>
    </>
  );
}

function PublishDialog({ queue }: { queue: string }) {
  async function publish(values: FormValues, header: IdempotencyHeader) {
    const headers = parseHeaders(values.headers?.split(/\r?\n/));
    const body = { body: values.body, id: values.id, content_type: values.content_type, headers, ...dueFrom(values) };
    await write(api.POST("/api/v1/queues/{queue}/messages", { params: { path: { queue }, header }, body }));
    showToast("success", "The message was published.");
  }

  return (
    <ActionDialog title="Publish a test message" verb="Publish" run={publish}>
      <Field label="Body" hint="Consumers receive it like any other message.">
        <textarea name="body" rows={5} />
      </Field>
      <DueFields />
      <div class="fields">
        <Field label="Message ID">
          <input name="id" placeholder="Optional" />
        </Field>
        <Field label="Content type">
          <input name="content_type" placeholder="Optional" />
        </Field>
      </div>
      <Field label="Headers" hint="One name=value pair per line.">
        <textarea name="headers" rows={2} />
      </Field>
    </ActionDialog>
  );
}
