import { useResource } from "../../api/queries";
import { listQueues, PAGE_SIZE } from "../../api/resources";
import type { MessageState, Queue } from "../../api/schema";
import { humanize } from "../../lib/format";
import { href, useParams } from "../../lib/navigation";
import { Empty, Loaded } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { type Column, Pager, Table } from "../../ui/table";
import { STATES } from "./search";

function browseLink({ name }: Queue) {
  return <a href={href("/messages", { queue: name })}>{name}</a>;
}

/** Creates the column for a state. A phone has room for only three of them. */
function countColumn(state: MessageState): Column<Queue> {
  // The attribute must be absent from the other columns, and `false` would render it.
  const secondary = state === "leased" || state === "retained" ? true : undefined;
  return { title: humanize(state), layout: "end", secondary, cell: ({ counts }) => counts[state] };
}

const COLUMNS: Column<Queue>[] = [{ title: "Queue", layout: "text", cell: browseLink }, ...STATES.map(countColumn)];

export function QueueChooser() {
  const query = { page_size: PAGE_SIZE, page_token: useParams().params.page };
  const resource = useResource(["queues", query], () => listQueues(query));
  const empty = (
    <Empty title="No queues yet">
      <a href={href("/queues")}>Create a queue</a> to publish to.
    </Empty>
  );
  return (
    <Card title="Choose what to browse">
      <Loaded resource={resource}>
        {({ queues }) => <Table rows={queues} columns={COLUMNS} rowKey={({ name }) => name} empty={empty} />}
      </Loaded>
      <Pager next={resource.data?.next_page_token} />
    </Card>
  );
}
