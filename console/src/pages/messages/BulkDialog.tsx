import type { RenderableProps } from "preact";
import { useEffect, useState } from "preact/hooks";
import { type BulkOperation, countBulk, runBulk } from "../../api/bulk";
import { useAction, useResource } from "../../api/queries";
import type { Progress } from "../../api/schema";
import { capitalize, formatCount, plural } from "../../lib/format";
import { Dialog } from "../../ui/dialog";
import { ErrorNotice, Loaded, Notice } from "../../ui/feedback";
import { BulkExceptions } from "./BulkExceptions";

const PARTICIPLES = { recall: "recalled", reschedule: "rescheduled", retry: "retried", move: "moved" };

interface BulkDialogProps {
  title: string;
  operation: BulkOperation;
}

/** Counts the messages that an operation affects, asks for confirmation, and shows its progress and outcome. */
export function BulkDialog({ title, operation, children }: RenderableProps<BulkDialogProps>) {
  const { kind, queue } = operation;
  const [revoke, setRevoke] = useState(false);
  const [progress, setProgress] = useState<Progress>();
  const [counted, setCounted] = useState<Progress>();
  const [controller] = useState(() => new AbortController());
  useEffect(() => () => controller.abort(), [controller]);

  const isRevocable = kind === "recall" || kind === "reschedule";
  const request = isRevocable && revoke ? { ...operation, body: { ...operation.body, revoke } } : operation;
  const run = useAction(() => runBulk(request, controller.signal, setProgress));
  const dryRun = useResource(["dry-run", request], () => countBulk(request, controller.signal, setCounted), {
    enabled: run.isIdle,
  });
  const expected = dryRun.data ? dryRun.data.matched - dryRun.data.skipped : 0;
  const canRevoke = isRevocable && (revoke || Boolean(dryRun.data?.leased));
  const changed = `${plural(progress?.mutated ?? 0, "message")} ${PARTICIPLES[kind]}`;

  const confirmation = (
    <>
      {children}
      {kind === "retry" && <p>Each message returns to the queue that gave up on it, with its attempts reset.</p>}
      <Loaded resource={dryRun}>
        {(count) => (
          <>
            <Notice tone="info">
              <strong>{plural(expected, "message")}</strong>{" "}
              {queue && (
                <>
                  in <code>{queue}</code>{" "}
                </>
              )}
              will be {PARTICIPLES[kind]}.
              {kind === "recall" && " Recalled messages are deleted, and cannot be restored."}
            </Notice>
            <BulkExceptions kind={kind} progress={count} />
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
  const outcome = (
    <>
      {run.isPending && (
        <>
          <progress aria-label="Progress" value={progress?.mutated ?? 0} max={expected} />
          <p>{changed} so far.</p>
        </>
      )}
      {run.isSuccess && progress && <Verdict progress={progress} changed={changed} />}
      {run.isError && controller.signal.aborted ? (
        <Notice tone="warning">Stopped. More messages may have been {PARTICIPLES[kind]} than are shown.</Notice>
      ) : (
        <ErrorNotice error={run.error} />
      )}
      {run.isError && progress && <p>At least {changed}. Start the action again to count what remains.</p>}
      {progress && <BulkExceptions kind={kind} progress={progress} />}
    </>
  );
  const actions = (
    <>
      {run.isIdle && (
        <button type="submit" class={kind === "recall" ? "danger" : "primary"} disabled={expected === 0}>
          {capitalize(kind)} {dryRun.data && plural(expected, "message")}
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

/** The result of an operation that has finished. It is a success only if the operation reached every match. */
function Verdict({ progress, changed }: { progress: Progress; changed: string }) {
  const skipped = progress.skipped + progress.not_found;
  if (skipped || progress.queues_denied || progress.may_be_incomplete) {
    return (
      <Notice tone="warning">
        <strong>Incomplete:</strong> {changed}
        {skipped > 0 && `, ${formatCount(skipped)} skipped`}.
      </Notice>
    );
  }
  const mayHaveRun = progress.revoked || progress.retries_cancelled;
  return <Notice tone={mayHaveRun ? "warning" : "success"}>Finished: {changed}.</Notice>;
}
