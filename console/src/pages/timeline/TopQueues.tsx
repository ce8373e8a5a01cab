import type { TimelineQueue } from "../../api/schema";
import { href, useParams } from "../../lib/navigation";
import { Empty } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { type Column, Table } from "../../ui/table";

const ROWS_MAX = 5;

export function TopQueues({ queues }: { queues: TimelineQueue[] }) {
  const { hrefWith } = useParams();
  const largest = queues[0]?.messages ?? 1;
  const columns: Column<TimelineQueue>[] = [
    { title: "Queue", layout: "text", cell: ({ name }) => <a href={hrefWith({ queue: name })}>{name}</a> },
    {
      title: "Relative size",
      secondary: true,
      cell: ({ messages }) => <progress aria-hidden value={messages} max={largest} />,
    },
    { title: "Due in this range", layout: "end", cell: ({ messages }) => messages },
  ];
  const empty = <Empty title="No queue has messages due in this range" />;
  return (
    <Card title="Top queues" actions={<a href={href("/queues")}>All queues</a>}>
      <Table rows={queues.slice(0, ROWS_MAX)} columns={columns} rowKey={({ name }) => name} empty={empty} />
    </Card>
  );
}
