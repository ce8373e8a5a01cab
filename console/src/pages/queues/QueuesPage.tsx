import { Plus } from "lucide-preact";
import { POLL_MS, useResource } from "../../api/queries";
import { listQueues, PAGE_SIZE } from "../../api/resources";
import type { Queue } from "../../api/schema";
import { formatRate } from "../../lib/format";
import { useDebounced } from "../../lib/forms";
import { queueHref, useParams } from "../../lib/navigation";
import { SearchInput } from "../../ui/controls";
import { DialogButton } from "../../ui/dialog";
import { Empty, Loaded } from "../../ui/feedback";
import { Page } from "../../ui/layout";
import { Permitted } from "../../ui/Permitted";
import { type Column, Pager, Table } from "../../ui/table";
import { CreateQueueDialog } from "./CreateQueueDialog";
import { failures, lateness, QueueStatus } from "./summary";

const COLUMNS: Column<Queue>[] = [
  { title: "Name", layout: "text", cell: ({ name }) => <a href={queueHref(name)}>{name}</a> },
  { title: "Status", cell: (queue) => <QueueStatus queue={queue} /> },
  { title: "Ready", layout: "end", cell: ({ counts }) => counts.ready },
  { title: "Lateness", layout: "end", cell: lateness },
  { title: "Scheduled", secondary: true, layout: "end", cell: ({ counts }) => counts.scheduled },
  { title: "Leased", secondary: true, layout: "end", cell: ({ counts }) => counts.leased },
  { title: "Failures", secondary: true, layout: "end", cell: failures },
  { title: "Published", secondary: true, layout: "end", cell: ({ rates }) => rates && formatRate(rates.published) },
  { title: "Acked", secondary: true, layout: "end", cell: ({ rates }) => rates && formatRate(rates.acknowledged) },
  { title: "Consumers", secondary: true, layout: "end", cell: ({ consumers }) => consumers },
];

export function QueuesPage() {
  const { params } = useParams();
  const query = {
    name_contains: useDebounced(params.search),
    page_size: PAGE_SIZE,
    page_token: params.page,
    unhealthy_first: true,
  };
  const resource = useResource(["queues", query], () => listQueues(query), { pollMs: POLL_MS, keepPrevious: true });
  const actions = (
    <>
      <SearchInput label="Search by name" />
      <Permitted to="configure">
        <DialogButton label="Create queue" icon={Plus} variant="primary" dialog={<CreateQueueDialog />} />
      </Permitted>
    </>
  );
  const empty =
    query.name_contains || query.page_token ? (
      <Empty title="No queues match" />
    ) : (
      <Empty title="No queues yet">Create one here, or declare it from a client.</Empty>
    );
  return (
    <Page title="Queues" subtitle="Lateness is how long the oldest ready message has been waiting." actions={actions}>
      <div class="card queue-table">
        <Loaded resource={resource}>
          {({ queues }) => <Table rows={queues} columns={COLUMNS} rowKey={({ name }) => name} empty={empty} />}
        </Loaded>
        <Pager next={resource.data?.next_page_token} />
      </div>
    </Page>
  );
}
