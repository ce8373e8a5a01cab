import { Undo2 } from "lucide-preact";
import type { RenderableProps } from "preact";
import { api, read } from "../../api/client";
import { useResource } from "../../api/queries";
import { getQueue } from "../../api/resources";
import type { DeadLetterGroup, DeadLetterGroups, Filter } from "../../api/schema";
import { humanize, plural } from "../../lib/format";
import { href, queueHref } from "../../lib/navigation";
import { DialogButton } from "../../ui/dialog";
import { Badge, Empty, Loaded, Notice } from "../../ui/feedback";
import { Card, Properties } from "../../ui/layout";
import { type Column, Table } from "../../ui/table";
import { RelativeTime } from "../../ui/time";
import { BulkDialog } from "../messages/BulkDialog";

export function Groups({ queue }: { queue: string }) {
  const resource = useResource(["dead-letter-groups", queue], () =>
    read(api.GET("/api/v1/queues/{queue}/dead-letters", { params: { path: { queue } } })),
  );
  return (
    <Card title={`Errors in ${queue}`} actions={<StateActions queue={queue} state="ready" label="Redrive all" />}>
      <Loaded resource={resource}>{(result) => <GroupTable queue={queue} result={result} />}</Loaded>
    </Card>
  );
}

export function Retained({ queue }: { queue: string }) {
  const count = useResource(["queue", queue], () => getQueue(queue)).data?.counts.retained;
  if (!count) return null;
  return (
    <Card
      title={plural(count, "retained message")}
      actions={<StateActions queue={queue} state="retained" label="Redrive retained" />}
    >
      <p>
        Dead letters stay in <a href={queueHref(queue)}>{queue}</a> while they have no route to their destination.
      </p>
    </Card>
  );
}

function GroupTable({ queue, result }: { queue: string; result: DeadLetterGroups }) {
  const errorLink = ({ error }: DeadLetterGroup) => {
    if (!error) return <span class="muted">No error reported</span>;
    return <a href={href("/messages", { queue, state: "ready", header: `x-last-death-error=${error}` })}>{error}</a>;
  };
  const redrive = (group: DeadLetterGroup) => (
    <RedriveButton label="Redrive" queue={queue} filter={group.filter}>
      <Properties values={{ Origin: group.origin, Reason: humanize(group.reason), Error: group.error }} />
    </RedriveButton>
  );
  const columns: Column<DeadLetterGroup>[] = [
    { title: "Error", layout: "text", cell: errorLink },
    { title: "Messages", layout: "end", cell: ({ messages }) => messages },
    { title: "Reason", cell: ({ reason }) => <Badge tone="danger">{humanize(reason)}</Badge> },
    { title: "Origin", layout: "text", cell: ({ origin }) => <a href={queueHref(origin)}>{origin}</a> },
    { title: "First", cell: ({ first_at }) => <RelativeTime at={first_at} /> },
    { title: "Latest", cell: ({ last_at }) => <RelativeTime at={last_at} /> },
    { title: "Action", layout: "end", cell: redrive },
  ];
  const empty = <Empty title="No dead letters are ready in this queue" />;
  return (
    <>
      {result.truncated && (
        <Notice tone="info">
          These are the largest groups among the first {plural(result.examined, "message")}. A redrive shows the exact
          count before it starts.
        </Notice>
      )}
      <Table rows={result.groups} columns={columns} rowKey={({ filter }) => JSON.stringify(filter)} empty={empty} />
    </>
  );
}

function StateActions({ queue, state, label }: { queue: string; state: "ready" | "retained"; label: string }) {
  return (
    <>
      <a class="button" href={href("/messages", { queue, state })}>
        Browse
      </a>
      <RedriveButton label={label} queue={queue} filter={{ states: [state] }} />
    </>
  );
}

function RedriveButton({
  label,
  queue,
  filter,
  children,
}: RenderableProps<{ label: string; queue: string; filter: Filter }>) {
  const dialog = (
    <BulkDialog title="Redrive dead letters" operation={{ queue, kind: "redrive", body: { filter } }}>
      <p>Each message returns to the queue that dead-lettered it, and its attempts are reset.</p>
      {children}
    </BulkDialog>
  );
  return <DialogButton label={label} icon={Undo2} dialog={dialog} />;
}
