import { Plus } from "lucide-preact";
import { POLL_MS, SLOW_POLL_MS, useResource } from "../../api/queries";
import { getCluster, listNamespaces, PAGE_SIZE } from "../../api/resources";
import type { Cluster, Namespace, Node, Usage } from "../../api/schema";
import { formatBytes, formatCount, NONE } from "../../lib/format";
import { href, useParams } from "../../lib/navigation";
import { DialogButton } from "../../ui/dialog";
import { Badge, Loaded, Warnings } from "../../ui/feedback";
import { Card, Page, Stat, Stats } from "../../ui/layout";
import { isAdministrator } from "../../ui/Permitted";
import { type Column, Pager, Table } from "../../ui/table";
import { CreateNamespaceDialog } from "./CreateNamespaceDialog";
import { HealthBadge } from "./HealthBadge";

export function ClusterPage() {
  // An unresponsive node delays every response, and that is when this page matters most.
  const resource = useResource(["cluster"], getCluster, { pollMs: POLL_MS, backOff: false });
  const { data } = resource;
  return (
    <Page
      title="Cluster"
      subtitle={data?.cluster_id && `ID ${data.cluster_id}`}
      status={data && <HealthBadge health={data.health} />}
    >
      <Loaded resource={resource}>{(cluster) => <Nodes cluster={cluster} />}</Loaded>
      <Namespaces cluster={data} />
    </Page>
  );
}

/** Returns `id` unless that node is unreachable. Replicas go on naming a lost leader until they elect another. */
function ifReachable(cluster: Cluster | undefined, id?: number | null) {
  return cluster?.nodes.some((node) => node.id === id && !node.reachable) ? undefined : id;
}

function Nodes({ cluster }: { cluster: Cluster }) {
  const { nodes } = cluster;
  const leader_id = ifReachable(cluster, cluster.leader_id);
  const role = (node: Node) => {
    if (node.id === leader_id) return <Badge tone="info">Leader</Badge>;
    return node.voter ? "Follower" : "Learner";
  };
  const columns: Column<Node>[] = [
    { title: "Node", cell: (node) => <strong>Node {node.id}</strong> },
    { title: "Status", cell: nodeStatus },
    { title: "Role", cell: role },
    { title: "Address", cell: (node) => <code>{node.address}</code> },
    { title: "Version", cell: (node) => node.version },
    { title: "Clock offset", layout: "end", cell: ({ clock_offset_ms: ms }) => ms != null && `${Math.round(ms)} ms` },
    { title: "Applied index", layout: "end", cell: ({ storage }) => storage?.applied_index },
    { title: "Log", layout: "end", cell: ({ storage }) => storage && formatBytes(storage.log_bytes) },
    { title: "State", layout: "end", cell: ({ storage }) => storage && formatBytes(storage.state_bytes) },
    { title: "Free disk", layout: "end", cell: ({ storage }) => storage && formatBytes(storage.free_bytes) },
  ];
  return (
    <>
      <Warnings warnings={cluster.warnings} />
      <Stats>
        <Stat label="Reachable nodes" value={`${nodes.filter((node) => node.reachable).length} of ${nodes.length}`} />
        <Stat label="Leader" value={leader_id ? `Node ${leader_id}` : "None"} />
        <Stat label="Raft term" value={cluster.term} />
        <Stat label="Time zone database" value={cluster.tzdb_version ?? NONE} />
      </Stats>
      <Card title="Nodes" subtitle={`As seen from node ${cluster.node_id}`}>
        <Table rows={nodes} columns={columns} rowKey={(node) => node.id} />
      </Card>
    </>
  );
}

function nodeStatus(node: Node) {
  if (!node.reachable) return <Badge tone="danger">Unreachable</Badge>;
  return node.draining ? <Badge tone="warning">Draining</Badge> : <Badge tone="success">Up</Badge>;
}

function usageColumn(title: string, field: keyof Usage, format: (value: number) => string): Column<Namespace> {
  const cell = ({ usage, quotas }: Namespace) =>
    usage && format(usage[field]) + (quotas[field] ? ` of ${format(quotas[field])}` : "");
  return { title, layout: "end", cell };
}

const NAMESPACE_COLUMNS: Column<Namespace>[] = [
  // The target bypasses the router, because each namespace needs its own document.
  {
    title: "Name",
    layout: "text",
    cell: ({ name, paused }) => (
      <>
        <a href={href("/", { namespace: name })} target="_top">
          {name}
        </a>{" "}
        {paused && <Badge tone="warning">Paused</Badge>}
      </>
    ),
  },
  { title: "Leader", cell: ({ leader_id }) => (leader_id ? `Node ${leader_id}` : <Badge tone="danger">None</Badge>) },
  {
    title: "Replicas on nodes",
    cell: ({ node_ids, moving, deleting }) =>
      node_ids.join(", ") + (deleting ? " (deleting)" : moving ? " (moving)" : ""),
  },
  usageColumn("Queues", "queues", formatCount),
  usageColumn("Messages", "messages", formatCount),
  usageColumn("Size", "bytes", formatBytes),
];

function Namespaces({ cluster }: { cluster?: Cluster }) {
  const query = { page_size: PAGE_SIZE, page_token: useParams().params.page };
  // Leaders change while a node is down.
  const polling = cluster?.health === "healthy" ? { pollMs: SLOW_POLL_MS } : { pollMs: POLL_MS, backOff: false };
  const resource = useResource(["namespaces", query], () => listNamespaces(query), polling);
  const toRow = (namespace: Namespace) => ({ ...namespace, leader_id: ifReachable(cluster, namespace.leader_id) });
  const create = <DialogButton label="Create namespace" icon={Plus} dialog={<CreateNamespaceDialog />} />;
  return (
    <Card title="Namespaces" actions={isAdministrator() && create}>
      <Loaded resource={resource}>
        {({ namespaces }) => (
          <Table rows={namespaces.map(toRow)} columns={NAMESPACE_COLUMNS} rowKey={({ name }) => name} />
        )}
      </Loaded>
      <Pager next={resource.data?.next_page_token} />
    </Card>
  );
}
