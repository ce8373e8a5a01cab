import { Clock, FolderInput, Play, RotateCcw, Trash2 } from "lucide-preact";
import type { ComponentChildren } from "preact";
import type { BulkOperation } from "../../api/bulk";
import type { BulkReschedule, Message, MessageState, Selection } from "../../api/schema";
import { formatTime } from "../../lib/time";
import { Field } from "../../ui/controls";
import { Dialog, DialogButton, openDialog } from "../../ui/dialog";
import { Properties } from "../../ui/layout";
import { Permitted } from "../../ui/Permitted";
import { QueuePicker } from "../../ui/QueuePicker";
import { BulkDialog } from "./BulkDialog";
import { DueFields, dueFrom } from "./DueFields";
import { ActiveSchedulesNotice } from "./MatchingSchedules";
import { type Search, STATES, toFilter } from "./search";

/** The states of messages that a queue has given up on. A dead letter is ready in its dead-letter queue. */
const RETRYABLE: MessageState[] = ["ready", "failed", "retained"];

export function isRetryable({ state, last_failure }: Message) {
  return Boolean(last_failure?.reason) && RETRYABLE.some((retryable) => retryable === state);
}

interface BulkActionsProps {
  queue?: string;
  search: Search;
  /** Whether the matches may include messages that a queue has given up on. */
  canRetry?: boolean;
}

/** Buttons that act on all messages that match a search, including those that are not listed. */
export function BulkActions({ queue, search, canRetry }: BulkActionsProps) {
  const filter = toFilter(search);
  const scope = {
    Queues: !queue && "all",
    State: search.state,
    "ID starts with": search.id_prefix,
    Header: search.header?.join(", ") || null,
    "Error group": search.error_group,
    "Due from": search.due_from && formatTime(search.due_from),
    "Due before": search.due_before && formatTime(search.due_before),
  };
  const retry: BulkOperation = { queue, kind: "retry", body: { filter } };
  const isRetryableState = !search.state || RETRYABLE.includes(search.state);
  // What a holding queue retains is unroutable, and has not failed.
  const areFailed = search.state === "failed" || (search.state === "retained" && !queue?.endsWith("@delayed"));
  return (
    <Permitted to="recall" on={queue}>
      <Actions
        noun="all"
        queue={queue}
        body={{ filter }}
        scope={scope}
        recallNote={<ActiveSchedulesNotice queue={queue} search={search} />}
        retry={canRetry && isRetryableState ? retry : undefined}
        move={queue ? { filter } : undefined}
        canRun={search.state === "scheduled"}
        canReschedule={!areFailed}
      />
    </Permitted>
  );
}

/** Buttons that act on the selected rows. */
export function SelectionActions({ messages }: { messages: Message[] }) {
  const bodyOf = (some: Message[]) => ({ handles: some.map(({ queue, sequence }) => ({ queue, sequence })) });
  const failed = messages.filter(isRetryable);
  return (
    <Actions
      noun="selected"
      body={bodyOf(messages)}
      scope={{ Selected: messages.length, Queues: [...new Set(messages.map(({ queue }) => queue))].join(", ") }}
      retry={failed.length ? { kind: "retry", body: bodyOf(failed) } : undefined}
      move={{ ...bodyOf(messages), filter: { states: STATES } }}
      canReschedule={failed.length < messages.length}
      canRun={messages.every(({ state }) => state === "scheduled")}
    />
  );
}

interface ActionsProps {
  noun: "all" | "selected";
  queue?: string;
  body: Pick<Selection, "filter" | "handles">;
  /** A description of the messages, which the dialogs show. */
  scope: Record<string, ComponentChildren>;
  recallNote?: ComponentChildren;
  retry?: BulkOperation;
  /** The messages to move. Without states in the filter, failed and retained ones would stay. */
  move?: ActionsProps["body"];
  canRun: boolean;
  canReschedule: boolean;
}

function Actions({ noun, queue, body, scope, recallNote, retry, move, canRun, canReschedule }: ActionsProps) {
  const omitted = body.filter && !body.filter.states && (
    <p class="muted small">Failed and retained messages are not included.</p>
  );
  const next = (
    <button type="submit" class="primary">
      Continue
    </button>
  );
  const rescheduleDialog = (title: string, due: Pick<BulkReschedule, "delay" | "due_at">) => (
    <BulkDialog title={title} operation={{ queue, kind: "reschedule", body: { ...body, ...due } }}>
      <Properties values={{ ...scope, "New due time": due.due_at ? formatTime(due.due_at) : `in ${due.delay}` }} />
      {omitted}
    </BulkDialog>
  );
  const dueDialog = (
    <Dialog
      title="Choose a new due time"
      actions={next}
      onSubmit={(values) => openDialog(rescheduleDialog("Reschedule messages", dueFrom(values)))}
    >
      <DueFields required />
    </Dialog>
  );
  const moveDialog = (to_queue: string) => (
    <BulkDialog title="Move messages" operation={{ queue, kind: "move", body: { ...move, to_queue } }}>
      <Properties values={{ ...scope, Destination: to_queue }} />
      {omitted}
    </BulkDialog>
  );
  const destinationDialog = (
    <Dialog
      title="Choose a destination"
      actions={next}
      onSubmit={({ to_queue = "" }) => openDialog(moveDialog(to_queue))}
    >
      <Field label="Destination" hint="The messages keep their due time, and get all their attempts.">
        <QueuePicker name="to_queue" required />
      </Field>
    </Dialog>
  );
  const retryDialog = retry && (
    <BulkDialog title="Retry messages" operation={retry}>
      <Properties values={scope} />
    </BulkDialog>
  );
  const recallDialog = (
    <BulkDialog title="Recall messages" operation={{ queue, kind: "recall", body }}>
      <Properties values={scope} />
      {recallNote}
    </BulkDialog>
  );
  return (
    <>
      {canRun && (
        <DialogButton
          label={`Run ${noun} now`}
          icon={Play}
          dialog={rescheduleDialog("Run messages now", { delay: "0s" })}
        />
      )}
      {retryDialog && <DialogButton label={`Retry ${noun}`} icon={RotateCcw} dialog={retryDialog} />}
      {canReschedule && <DialogButton label={`Reschedule ${noun}`} icon={Clock} dialog={dueDialog} />}
      {move && <DialogButton label={`Move ${noun}`} icon={FolderInput} dialog={destinationDialog} />}
      <DialogButton label={`Recall ${noun}`} icon={Trash2} variant="danger" dialog={recallDialog} />
    </>
  );
}
