import { api, read } from "../../api/client";
import { POLL_MS, useResource } from "../../api/queries";
import type { ConsumerState, Queue, QueueConsumer } from "../../api/schema";
import { formatCount, humanize } from "../../lib/format";
import { useParams } from "../../lib/navigation";
import { Badge, Loaded, type Tone } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { type Column, Pager, Table } from "../../ui/table";

const PAGE_SIZE = 20;
const TONES: Partial<Record<ConsumerState, Tone>> = { available: "success", busy: "info", disconnected: "danger" };

const COLUMNS: Column<QueueConsumer>[] = [
  { title: "Name", layout: "text", cell: ({ worker, consumer_id }) => worker ?? consumer_id },
  { title: "State", cell: ({ state }) => <Badge tone={state ? TONES[state] : undefined}>{humanize(state)}</Badge> },
  { title: "Leases", cell: ({ leases, credit }) => `${formatCount(leases)} of ${formatCount(credit)}` },
  { title: "Address", cell: ({ address }) => address },
  { title: "User", cell: ({ user }) => user },
];

export function Consumers({ queue: { name, counts, consumers: total } }: { queue: Queue }) {
  const params = { path: { queue: name }, query: { page_size: PAGE_SIZE, page_token: useParams().params.consumers } };
  const load = () => read(api.GET("/api/v1/queues/{queue}/consumers", { params }));
  const resource = useResource(["consumers", params], load, { pollMs: POLL_MS });
  const empty = (
    <p class="muted">
      No consumer is connected.{counts.leased > 0 && " The leases belong to clients that poll, which are not listed."}
    </p>
  );
  return (
    <Card title="Consumers" actions={total > 0 && <span class="muted">{formatCount(total)} in total</span>}>
      <Loaded resource={resource}>
        {({ consumers }) => <Table rows={consumers} columns={COLUMNS} rowKey={(it) => it.consumer_id} empty={empty} />}
      </Loaded>
      <Pager param="consumers" next={resource.data?.next_page_token} />
    </Card>
  );
}
