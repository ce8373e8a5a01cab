import type { RenderableProps } from "preact";
import { useEffect, useState } from "preact/hooks";
import { type BulkOperation, countBulk, runBulk } from "../../api/bulk";
import { useAction, useResource } from "../../api/queries";
import type { Progress } from "../../api/schema";
import { capitalize, plural } from "../../lib/format";
import { Dialog } from "../../ui/dialog";
import { ErrorNotice, Loaded, Notice } from "../../ui/feedback";
import { Properties } from "../../ui/layout";

const PARTICIPLES = { recall: "recalled", reschedule: "rescheduled", retry: "retried" };

interface BulkDialogProps {
  title: string;
  operation: BulkOperation;
}

/** Counts the messages that an operation affects, asks for confirmation, and shows its progress and outcome. */
export function BulkDialog({ title, operation, children }: RenderableProps<BulkDialogProps>) {
  const { kind, queue } = operation;
  const verb = kind === "redrive" ? "retry" : kind;
  const [revoke, setRevoke] = useState(false);
  const [progress, setProgress] = useState<Progress>();
  const [counted, setCounted] = useState<Progress>();
  const [controller] = useState(() => new AbortController());
  useEffect(() => () => controller.abort(), [controller]);

  const request = revoke ? { ...operation, body: { ...operation.body, revoke } } : operation;
  const run = useAction(() => runBulk(request, controller.signal, setProgress));
  const dryRun = useResource(["dry-run", request], () => countBulk(request, controller.signal, setCounted), {
    enabled: run.isIdle,
  });
  const expected = dryRun.data ? affected(dryRun.data) : 0;
  const canRevoke = kind !== "redrive" && (revoke || Boolean(dryRun.data?.leased));
  const changed = `${plural(progress?.mutated ?? 0, "message")} ${PARTICIPLES[verb]}`;

  const confirmation = (
    <>
      {children}
      {kind === "redrive" && <p>Each message returns to the queue that gave up on it, with its attempts reset.</p>}
      <Loaded resource={dryRun}>
        {(count) => (
          <>
            <Notice tone="info">
              <strong>{plural(expected - count.superseded, "message")}</strong>{" "}
              {queue && (
                <>
                  in <code>{queue}</code>{" "}
                </>
              )}
              will be {PARTICIPLES[verb]}.
              {kind === "recall" && " Recalled messages are deleted, and cannot be restored."}
            </Notice>
            <Properties values={exceptions(count)} />
            <p class="muted small">The number can change while queues are in use.</p>
          </>
        )}
      </Loaded>
      {dryRun.isLoading && counted && <p class="muted">Counting: {plural(counted.examined, "message")} checked.</p>}
      {canRevoke && (
        <label>
          <input type="checkbox" checked={revoke} onChange={() => setRevoke(!revoke)} /> Include leased messages.
          Consumers may still process them.
        </label>
      )}
    </>
  );
  const hasExceptions = progress && Object.values(exceptions(progress)).some(Boolean);
  const outcome = (
    <>
      {run.isPending && (
        <>
          <progress aria-label="Progress" value={progress?.mutated ?? 0} max={expected} />
          <p>{changed} so far.</p>
        </>
      )}
      {run.isSuccess && <Notice tone={hasExceptions ? "warning" : "success"}>Finished: {changed}.</Notice>}
      {run.isError && controller.signal.aborted ? (
        <Notice tone="warning">Stopped. More messages may have been {PARTICIPLES[verb]} than are shown.</Notice>
      ) : (
        <ErrorNotice error={run.error} />
      )}
      {run.isError && progress && <p>At least {changed}. Start the action again to count what remains.</p>}
      {progress && <Properties values={exceptions(progress)} />}
    </>
  );
  const actions = (
    <>
      {run.isIdle && (
        <button type="submit" class={kind === "recall" ? "danger" : "primary"} disabled={expected === 0}>
          {capitalize(verb)} {dryRun.data && plural(expected, "message")}
        </button>
      )}
      {run.isPending && (
        <button type="button" onClick={() => controller.abort()}>
          Stop
        </button>
      )}
    </>
  );
  return (
    <Dialog
      title={title}
      busy={run.isPending}
      closeLabel={run.isIdle ? "Cancel" : "Close"}
      actions={actions}
      onSubmit={() => run.mutate()}
    >
      {run.isIdle ? confirmation : outcome}
    </Dialog>
  );
}

function affected({ matched, leased, without_origin, queue_missing }: Progress) {
  return matched - leased - without_origin - queue_missing;
}

function exceptions(progress: Progress) {
  return {
    "Possibly processed by a consumer": progress.revoked || null,
    "Skipped: leased": progress.leased || null,
    "Skipped: already due then": progress.unchanged || null,
    "Skipped: not a dead letter": progress.without_origin || null,
    "Skipped: origin was deleted": progress.queue_missing || null,
    "Skipped: destination is full": progress.queue_full || null,
    "Skipped: no longer in the queue": progress.not_found || null,
    "Queues skipped: no permission": progress.queues_denied || null,
    "Possibly missed": progress.may_be_incomplete ? "Messages that moved between queues meanwhile" : null,
    "Dropped: a newer message has the ID": progress.superseded || null,
  };
}
