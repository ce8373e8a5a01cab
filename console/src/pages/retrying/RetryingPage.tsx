import { useResource } from "../../api/queries";
import { listMessages, PAGE_SIZE } from "../../api/resources";
import type { ErrorGroup, Message } from "../../api/schema";
import { messageHref, useParams } from "../../lib/navigation";
import { Empty, Loaded } from "../../ui/feedback";
import { Card, Page } from "../../ui/layout";
import { type Column, Pager, Table } from "../../ui/table";
import { RelativeTime } from "../../ui/time";
import { GroupTable, NO_ERROR, Omissions, useErrorGroups } from "../failed/ErrorGroups";
import { QueueControls, QueueTabs } from "../failed/QueueTabs";

const COLUMNS: Column<Message>[] = [
  {
    title: "Job",
    cell: ({ queue, sequence, id }) => (
      <a class="truncate" href={messageHref(queue, sequence)}>
        {id ?? `#${sequence}`}
      </a>
    ),
  },
  { title: "Last error", layout: "text", cell: ({ last_failure }) => last_failure?.error ?? NO_ERROR },
  { title: "Next attempt", cell: ({ due_at }) => <RelativeTime at={due_at} upcoming /> },
  { title: "Failed attempts", secondary: true, layout: "end", cell: ({ last_failure }) => last_failure?.attempts },
  { title: "Worker", secondary: true, cell: ({ last_failure }) => last_failure?.worker },
];

export function RetryingPage() {
  const resource = useErrorGroups({ retrying: true });
  return (
    <Page title="Retrying" subtitle="Jobs that have failed and wait for another attempt." actions={<QueueControls />}>
      {resource.data && <Omissions result={resource.data} />}
      <Loaded resource={resource}>{({ groups }) => <Queues groups={groups} />}</Loaded>
    </Page>
  );
}

function Queues({ groups }: { groups: ErrorGroup[] }) {
  const { params } = useParams();
  const totals = new Map<string, number>();
  for (const { queue, messages } of groups) totals.set(queue, (totals.get(queue) ?? 0) + messages);
  const largest = [...totals].sort(([, a], [, b]) => b - a);
  const selected = params.queue ?? largest[0]?.[0];
  if (!selected) {
    return (
      <div class="card">
        <Empty title="No jobs await a retry" />
      </div>
    );
  }
  return (
    <>
      <QueueTabs noun="retries" counts={largest} selected={selected} />
      {totals.has(selected) && (
        <Card title={`Errors in ${selected}`} subtitle="Numbers and IDs are shown as *.">
          <GroupTable groups={groups.filter(({ queue }) => queue === selected)} />
        </Card>
      )}
      <Jobs queue={selected} />
    </>
  );
}

/** Loads a page of the scheduled retries, which the ready ones follow. `page` is a state and the server's token. */
async function loadJobs(queue: string, page = "scheduled."): Promise<{ messages: Message[]; next?: string }> {
  const state = page.startsWith("ready") ? "ready" : "scheduled";
  const query = { state, retrying: true, page_size: PAGE_SIZE, page_token: page.split(".")[1] } as const;
  const { messages, next_page_token } = await listMessages(queue, query);
  if (next_page_token) return { messages, next: `${state}.${next_page_token}` };
  if (state === "ready") return { messages };
  const rest = await loadJobs(queue, "ready.");
  return { ...rest, messages: [...messages, ...rest.messages] };
}

function Jobs({ queue }: { queue: string }) {
  const { page } = useParams().params;
  const resource = useResource(["retrying", queue, page], () => loadJobs(queue, page));
  const next = resource.data?.next;
  const empty = (
    <Empty title={next ? "The list continues on the next page" : `No ${page ? "more " : ""}jobs await a retry`} />
  );
  return (
    <Card title="Jobs">
      <Loaded resource={resource}>
        {({ messages }) => <Table rows={messages} columns={COLUMNS} rowKey={(_, index) => index} empty={empty} />}
      </Loaded>
      <Pager next={next} />
    </Card>
  );
}
