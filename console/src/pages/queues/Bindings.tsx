import { api, read } from "../../api/client";
import { SLOW_POLL_MS, useResource } from "../../api/queries";
import { PAGE_SIZE } from "../../api/resources";
import type { QueueBinding } from "../../api/schema";
import { exchangeHref, useParams } from "../../lib/navigation";
import { Loaded } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { type Column, Pager, Table } from "../../ui/table";
import { describeHeaders } from "../exchanges/summary";

const COLUMNS: Column<QueueBinding>[] = [
  { title: "Exchange", cell: ({ exchange }) => <a href={exchangeHref(exchange)}>{exchange}</a> },
  { title: "Routing key", cell: ({ routing_key }) => routing_key && <code>{routing_key}</code> },
  { title: "Headers", layout: "text", cell: describeHeaders },
];

export function Bindings({ queue }: { queue: string }) {
  const params = { path: { queue }, query: { page_size: PAGE_SIZE, page_token: useParams().params.bindings } };
  const load = () => read(api.GET("/api/v1/queues/{queue}/bindings", { params }));
  const resource = useResource(["bindings", params], load, { pollMs: SLOW_POLL_MS });
  const empty = <p class="muted">No exchange that you can see routes to this queue.</p>;
  return (
    <Card title="Bindings">
      <Loaded resource={resource}>
        {({ bindings, next_page_token }) => (
          <>
            <Table rows={bindings} columns={COLUMNS} rowKey={(_, index) => index} empty={empty} />
            <Pager param="bindings" next={next_page_token} />
          </>
        )}
      </Loaded>
    </Card>
  );
}
