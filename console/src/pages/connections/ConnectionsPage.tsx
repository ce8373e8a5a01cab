import { clusterApi, read } from "../../api/client";
import { POLL_MS, useResource } from "../../api/queries";
import { PAGE_SIZE } from "../../api/resources";
import type { ClientConnection, ClientProtocol } from "../../api/schema";
import { useDebounced } from "../../lib/forms";
import { useParams } from "../../lib/navigation";
import { SearchInput } from "../../ui/controls";
import { Badge, Empty, Loaded, Warnings } from "../../ui/feedback";
import { Page } from "../../ui/layout";
import { type Column, Pager, Table } from "../../ui/table";
import { RelativeTime } from "../../ui/time";

const PROTOCOLS: Record<ClientProtocol, string> = { grpc: "gRPC", amqp: "AMQP" };

const COLUMNS: Column<ClientConnection>[] = [
  { title: "Client", layout: "text", cell: ({ client_name }) => client_name },
  { title: "Address", secondary: true, cell: ({ address }) => <code>{address}</code> },
  { title: "Protocol", cell: ({ protocol }) => protocol && <Badge>{PROTOCOLS[protocol]}</Badge> },
  { title: "User", layout: "text", cell: ({ user }) => user },
  { title: "Namespace", secondary: true, layout: "text", cell: ({ namespace }) => namespace },
  { title: "Node", secondary: true, cell: ({ node_id }) => `Node ${node_id}` },
  {
    title: "Connected",
    secondary: true,
    layout: "end",
    cell: ({ connected_at }) => <RelativeTime at={connected_at} />,
  },
];

export function ConnectionsPage() {
  const { params } = useParams();
  const query = { contains: useDebounced(params.search), page_size: PAGE_SIZE, page_token: params.page };
  const load = () => read(clusterApi.GET("/api/v1/connections", { params: { query } }));
  const resource = useResource(["connections", query], load, { pollMs: POLL_MS, keepPrevious: true });
  const unreachable = resource.data?.unreachable_node_ids ?? [];
  const empty = <Empty title={query.contains || query.page_token ? "No connections match" : "No connections"} />;
  return (
    <Page
      title="Connections"
      subtitle="The gRPC and AMQP clients of every node and namespace."
      actions={<SearchInput label="Search connections" />}
    >
      <Warnings warnings={unreachable.map((id) => `node ${id} did not respond, so its connections are missing`)} />
      <div class="card">
        <Loaded resource={resource}>
          {({ connections }) => (
            <Table
              rows={connections}
              columns={COLUMNS}
              rowKey={({ node_id, id }) => `${node_id}-${id}`}
              empty={empty}
            />
          )}
        </Loaded>
        <Pager next={resource.data?.next_page_token} />
      </div>
    </Page>
  );
}
