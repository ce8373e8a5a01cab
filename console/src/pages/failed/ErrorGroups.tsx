import { Play, RotateCcw, Trash2 } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { api, read } from "../../api/client";
import { useResource } from "../../api/queries";
import type { QueryOf } from "../../api/resources";
import type { ErrorGroup, ErrorGroups, Filter } from "../../api/schema";
import { humanize, plural } from "../../lib/format";
import { href, queueHref } from "../../lib/navigation";
import { DialogButton } from "../../ui/dialog";
import { Badge, Notice } from "../../ui/feedback";
import { Properties } from "../../ui/layout";
import { Permitted } from "../../ui/Permitted";
import { type Column, Table } from "../../ui/table";
import { RelativeTime } from "../../ui/time";
import { BulkDialog } from "../messages/BulkDialog";

export const NO_ERROR = "No error reported";

/** Loads error groups. They are not polled, because the server reads every selected message. */
export function useErrorGroups(query: QueryOf<"list_error_groups">) {
  return useResource(["error-groups", query], ({ signal }) =>
    read(api.GET("/api/v1/errors", { params: { query }, signal })),
  );
}

/** Why and where a queue gave up on the messages. Retries have neither. */
const ORIGIN: Column<ErrorGroup>[] = [
  {
    title: "Outcome",
    secondary: true,
    cell: ({ latest: { reason } }) => (
      <Badge tone={reason ? "danger" : "warning"}>{humanize(reason ?? "retrying")}</Badge>
    ),
  },
  { title: "Failed in", secondary: true, cell: ({ latest: { queue } }) => <a href={queueHref(queue)}>{queue}</a> },
];

const COLUMNS: Column<ErrorGroup>[] = [
  {
    title: "Error",
    layout: "text",
    cell: ({ id, queue, pattern, latest }) => (
      <>
        <div>
          <a href={href("/messages", { queue, error_group: id })}>{pattern ?? NO_ERROR}</a>
        </div>
        {latest.error && latest.error !== pattern && <p class="example muted small">Latest: {latest.error}</p>}
      </>
    ),
  },
  { title: "Messages", layout: "end", cell: ({ messages }) => messages },
  ...ORIGIN,
  { title: "First", secondary: true, cell: ({ first_at }) => <RelativeTime at={first_at} /> },
  { title: "Latest", secondary: true, cell: ({ latest }) => <RelativeTime at={latest.at} /> },
  { title: "Actions", layout: "end", cell: (group) => <GroupActions group={group} /> },
];

export function GroupTable({ groups, empty }: { groups: ErrorGroup[]; empty?: ComponentChildren }) {
  const hasOrigin = groups.some(({ latest }) => latest.reason);
  const columns = COLUMNS.filter((column) => hasOrigin || !ORIGIN.includes(column));
  return (
    <div class="error-groups">
      <Table rows={groups} columns={columns} rowKey={({ id }) => id} empty={empty} />
    </div>
  );
}

/** Says what a list of groups leaves out. */
export function Omissions({ result: { ungrouped, queues_skipped, may_be_incomplete } }: { result: ErrorGroups }) {
  return (
    <>
      {ungrouped > 0 && (
        <Notice tone="warning">
          There are too many different errors. This leaves out {plural(ungrouped, "message")}.
        </Notice>
      )}
      {may_be_incomplete && <Notice tone="info">Messages are moving, so these counts may be too low.</Notice>}
      {queues_skipped > 0 && (
        <Notice tone="info">This leaves out {plural(queues_skipped, "queue")} that you may not browse.</Notice>
      )}
    </>
  );
}

function GroupActions({ group: { id, queue, pattern, latest } }: { group: ErrorGroup }) {
  const filter = { error_group: id };
  const summary = <Properties values={{ "Failed in": latest.queue, Error: pattern ?? NO_ERROR }} />;
  const run = (
    <BulkDialog title="Run retries now" operation={{ queue, kind: "reschedule", body: { filter, delay: "0s" } }}>
      {summary}
    </BulkDialog>
  );
  const recall = (
    <BulkDialog title="Recall messages" operation={{ queue, kind: "recall", body: { filter } }}>
      {summary}
    </BulkDialog>
  );
  return (
    <Permitted to="recall" on={queue}>
      {latest.reason ? (
        <RetryButton label="Retry" queue={queue} filter={filter} summary={summary} />
      ) : (
        <DialogButton label="Run now" icon={Play} dialog={run} />
      )}{" "}
      <DialogButton label="Recall" icon={Trash2} variant="danger" dialog={recall} />
    </Permitted>
  );
}

interface RetryProps {
  label: string;
  queue: string;
  filter: Filter;
  summary?: ComponentChildren;
}

export function RetryButton({ label, queue, filter, summary }: RetryProps) {
  const dialog = (
    <BulkDialog title="Retry messages" operation={{ queue, kind: "retry", body: { filter } }}>
      {summary}
    </BulkDialog>
  );
  return <DialogButton label={label} icon={RotateCcw} dialog={dialog} />;
}
