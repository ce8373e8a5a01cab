import { Clock, Play, RotateCcw, Trash2 } from "lucide-preact";
import type { BulkReschedule } from "../../api/schema";
import { formatTime } from "../../lib/time";
import { Dialog, DialogButton, openDialog } from "../../ui/dialog";
import { Properties } from "../../ui/layout";
import { BulkDialog } from "./BulkDialog";
import { DueFields, dueFrom } from "./DueFields";
import { type Search, toFilter } from "./search";

/** Buttons that act on all messages that match a search, including those on other pages. */
export function BulkActions({ queue, search }: { queue: string; search: Search }) {
  const filter = toFilter(search);
  const scope = {
    State: search.state,
    Header: search.header?.join(", ") || null,
    "Due from": search.due_from && formatTime(search.due_from),
    "Due before": search.due_before && formatTime(search.due_before),
  };
  const rescheduleDialog = (title: string, due: Pick<BulkReschedule, "delay" | "due_at">) => (
    <BulkDialog title={title} operation={{ queue, kind: "reschedule", body: { filter, ...due } }}>
      <Properties values={{ ...scope, "New due time": due.due_at ? formatTime(due.due_at) : `in ${due.delay}` }} />
    </BulkDialog>
  );
  const dueDialog = (
    <Dialog
      title="Choose a new due time"
      actions={
        <button type="submit" class="primary">
          Continue
        </button>
      }
      onSubmit={(values) => openDialog(rescheduleDialog("Reschedule messages", dueFrom(values)))}
    >
      <DueFields required />
    </Dialog>
  );
  const recallDialog = (
    <BulkDialog title="Recall messages" operation={{ queue, kind: "recall", body: { filter } }}>
      <Properties values={scope} />
    </BulkDialog>
  );
  return (
    <>
      {search.state === "scheduled" && (
        <DialogButton label="Run all now" icon={Play} dialog={rescheduleDialog("Run messages now", { delay: "0s" })} />
      )}
      {search.state === "failed" && (
        <DialogButton label="Retry all" icon={RotateCcw} dialog={rescheduleDialog("Retry messages", { delay: "0s" })} />
      )}
      <DialogButton label="Reschedule all" icon={Clock} dialog={dueDialog} />
      <DialogButton label="Recall all" icon={Trash2} variant="danger" dialog={recallDialog} />
    </>
  );
}
