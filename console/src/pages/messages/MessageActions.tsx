import { Clock, Play, RotateCcw, Trash2 } from "lucide-preact";
import { api, write } from "../../api/client";
import type { IdempotencyHeader } from "../../api/queries";
import type { Message, Mutated, MutationOutcome, Progress } from "../../api/schema";
import type { FormValues } from "../../lib/forms";
import { ActionDialog, DialogButton } from "../../ui/dialog";
import { Permitted } from "../../ui/Permitted";
import { showToast } from "../../ui/toast";
import { DueFields, dueFrom } from "./DueFields";

const REASONS: Record<Exclude<MutationOutcome, "done" | "revoked">, string> = {
  leased: "is leased to a consumer",
  gone: "has left the queue",
  unknown: "is unknown to the queue",
  recalled: "was already recalled",
  acknowledged: "was already acknowledged",
  expired: "has expired",
  routed: "has already left its delayed exchange",
  discarded: "was dead-lettered or dropped",
  replaced: "was replaced by a newer one",
};

/** Reports what happened to the message, because a successful request can leave it unchanged. */
function report({ results }: Mutated, success: string) {
  const outcome = results[0]?.outcome;
  if (outcome === "done") showToast("success", success);
  else if (outcome === "revoked")
    showToast("warning", "The lease was revoked, but a consumer may have processed the message.");
  else if (outcome === "replaced") showToast("warning", `The message ${REASONS.replaced}.`);
  else if (outcome) showToast("warning", `Nothing changed: the message ${REASONS[outcome]}.`);
  else showToast("warning", "The outcome is unknown. Check the message's history.");
}

function reportRedrive(progress: Progress) {
  if (progress.mutated) showToast("success", "The job was queued again.");
  else if (progress.superseded) showToast("warning", `The message ${REASONS.replaced}.`);
  else if (progress.queue_full) showToast("warning", "Nothing changed: the job's queue is full.");
  else if (progress.queue_missing) showToast("warning", "Nothing changed: the job's queue was deleted.");
  else showToast("warning", `Nothing changed: the message ${progress.leased ? REASONS.leased : REASONS.gone}.`);
}

/** Returns the queue to which a retry returns a message, if it is a dead letter or has failed. */
function retryQueue({ queue, state, deaths: [death] }: Message) {
  if (!death || death.redriven || state === "leased") return undefined;
  return state === "failed" || state === "retained" || death.queue !== queue ? death.queue : undefined;
}

export function MessageActions({ message }: { message: Message }) {
  const { queue, sequence, state } = message;
  const origin = retryQueue(message);
  const path = { queue };
  const target = (values: FormValues) => ({ sequences: [sequence], revoke: Boolean(values.revoke) });

  async function reschedule(values: FormValues, header: IdempotencyHeader) {
    const request = { params: { path, header }, body: { ...target(values), ...dueFrom(values) } };
    report(await write(api.POST("/api/v1/queues/{queue}/reschedule", request)), "The message was rescheduled.");
  }

  async function recall(values: FormValues, header: IdempotencyHeader) {
    const request = { params: { path, header }, body: target(values) };
    report(await write(api.POST("/api/v1/queues/{queue}/recall", request)), "The message was recalled.");
  }

  async function retry() {
    reportRedrive(await write(api.POST("/api/v1/bulk/redrive", { body: { handles: [{ queue, sequence }] } })));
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
      {state === "scheduled" && <DialogButton label="Run now" icon={Play} dialog={runDialog} />}
      {origin && <DialogButton variant="primary" label="Retry" icon={RotateCcw} dialog={retryDialog} />}
      <DialogButton label="Reschedule" icon={Clock} dialog={rescheduleDialog} />
      <DialogButton label="Recall" icon={Trash2} variant="danger" dialog={recallDialog} />
    </Permitted>
  );
}
