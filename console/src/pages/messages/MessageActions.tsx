import { Clock, Play, RotateCcw, Trash2 } from "lucide-preact";
import { api, write } from "../../api/client";
import type { IdempotencyHeader } from "../../api/queries";
import type { Message, Mutated, MutationOutcome } from "../../api/schema";
import type { FormValues } from "../../lib/forms";
import { messageHref } from "../../lib/navigation";
import { ActionDialog, DialogButton } from "../../ui/dialog";
import type { Tone } from "../../ui/feedback";
import { Permitted } from "../../ui/Permitted";
import { showToast } from "../../ui/toast";
import { DueFields, dueFrom } from "./DueFields";

/** Why an action left a message unchanged. */
const REASONS: Record<Exclude<MutationOutcome, "done" | "revoked" | "held">, string> = {
  leased: "is leased to a consumer",
  gone: "has left the queue",
  unknown: "is unknown to the queue",
  recalled: "was already recalled",
  retry_cancelled: "was already recalled",
  failed: "has failed. Use Retry to run it again",
  acknowledged: "was already acknowledged",
  expired: "has expired",
  routed: "has already left its delayed exchange",
  discarded: "was dead-lettered or dropped",
  replaced: "was replaced by a newer one",
};

/** The outcomes that have a meaning of their own for an action. */
type Reports = Partial<Record<MutationOutcome, [Tone, string]>> & { done: [Tone, string] };

const RESCHEDULE: Reports = {
  done: ["success", "The message was rescheduled."],
  replaced: ["warning", "The message was replaced by a newer one."],
};
const RECALL: Reports = {
  done: ["success", "The message was recalled before any consumer received it."],
  retry_cancelled: ["warning", "The retry was cancelled, but a consumer had already attempted the job."],
  failed: ["success", "The failed job was removed."],
};
const RETRY: Reports = {
  done: ["success", "The job was queued again."],
  unknown: ["warning", "Nothing changed: the message is no longer a failed job in this queue."],
  expired: ["warning", "Nothing changed: the job's deadline has passed. Publish it again if it should still run."],
  replaced: ["warning", "Nothing changed: another message with the job's ID takes its place."],
};

/** Reports what happened to the message, because a successful request can leave it unchanged. */
function report({ results }: Mutated, reports: Reports) {
  const { outcome, holding_queue, sequence } = results[0] ?? {};
  const own = outcome ? reports[outcome] : undefined;
  if (own) showToast(own[0], own[1]);
  else if (outcome === "revoked")
    showToast("warning", "The lease was revoked, but a consumer may have processed the message.");
  else if (holding_queue && sequence)
    showToast(
      "warning",
      <>
        Nothing changed: a delayed exchange holds the message. Repeat the action in{" "}
        <a href={messageHref(holding_queue, sequence)}>{holding_queue}</a>, where it affects all destinations.
      </>,
    );
  else if (outcome && outcome !== "done" && outcome !== "held")
    showToast("warning", `Nothing changed: the message ${REASONS[outcome]}.`);
  else showToast("warning", "The outcome is unknown. Check the message's history.");
}

/** Returns the queue to which a retry returns a message, if it is a dead letter or has failed. */
function retryQueue({ queue, state, deaths: [death] }: Message) {
  if (!death || death.moved || state === "leased") return undefined;
  return state === "failed" || state === "retained" || death.queue !== queue ? death.queue : undefined;
}

export function MessageActions({ message }: { message: Message }) {
  const { queue, sequence, state } = message;
  const origin = retryQueue(message);
  const path = { queue };
  const target = (values: FormValues) => ({ sequences: [sequence], revoke: Boolean(values.revoke) });

  async function reschedule(values: FormValues, header: IdempotencyHeader) {
    const request = { params: { path, header }, body: { ...target(values), ...dueFrom(values) } };
    report(await write(api.POST("/api/v1/queues/{queue}/reschedule", request)), RESCHEDULE);
  }

  async function recall(values: FormValues, header: IdempotencyHeader) {
    const request = { params: { path, header }, body: target(values) };
    report(await write(api.POST("/api/v1/queues/{queue}/recall", request)), RECALL);
  }

  async function retry(_: FormValues, header: IdempotencyHeader) {
    const request = { params: { path, header }, body: { sequences: [sequence] } };
    report(await write(api.POST("/api/v1/queues/{queue}/retry", request)), RETRY);
  }

  const revoke = state === "leased" && (
    <label>
      <input type="checkbox" name="revoke" /> Revoke the lease. The consumer may still process the message.
    </label>
  );
  const runDialog = (
    <ActionDialog title="Run message now" verb="Run now" run={(_, header) => reschedule({ delay: "0s" }, header)}>
      <p>The message becomes ready for delivery immediately.</p>
    </ActionDialog>
  );
  const retryDialog = (
    <ActionDialog title="Retry message" verb="Retry" run={retry}>
      <p>
        The message returns to <code>{origin}</code>, with its attempts reset.
      </p>
    </ActionDialog>
  );
  const rescheduleDialog = (
    <ActionDialog title="Reschedule message" verb="Reschedule" run={reschedule}>
      <DueFields required current={message.due_at} />
      {revoke}
    </ActionDialog>
  );
  const recallDialog = (
    <ActionDialog title="Recall message" verb="Recall" variant="danger" run={recall}>
      <p>The message is removed from the queue. This cannot be undone.</p>
      {revoke}
    </ActionDialog>
  );
  return (
    <Permitted to="recall" on={queue}>
      {!origin && state === "scheduled" && <DialogButton label="Run now" icon={Play} dialog={runDialog} />}
      {origin && <DialogButton variant="primary" label="Retry" icon={RotateCcw} dialog={retryDialog} />}
      {!origin && <DialogButton label="Reschedule" icon={Clock} dialog={rescheduleDialog} />}
      <DialogButton label="Recall" icon={Trash2} variant="danger" dialog={recallDialog} />
    </Permitted>
  );
}
