import type { ComponentChildren } from "preact";
import { useResource } from "../../api/queries";
import { listMessages, PAGE_SIZE } from "../../api/resources";
import type { Message, MessageState } from "../../api/schema";
import { formatBytes, humanize } from "../../lib/format";
import { messageHref, useParams } from "../../lib/navigation";
import { Badge, Empty, Loaded, type Tone } from "../../ui/feedback";
import { type Column, Pager, Table } from "../../ui/table";
import { Time } from "../../ui/time";
import type { Search } from "./search";

const TONES: Record<MessageState, Tone> = {
  scheduled: "info",
  ready: "success",
  leased: "warning",
  retained: "danger",
  failed: "danger",
};

export function StateBadge({ state }: Pick<Message, "state">) {
  return <Badge tone={state ? TONES[state] : undefined}>{humanize(state)}</Badge>;
}

function headerSummary({ headers }: Message) {
  const pairs = Object.entries(headers).map(([name, value]) => `${name}=${value}`);
  return pairs.length > 0 && <code class="truncate muted">{pairs.join(" ")}</code>;
}

const COLUMNS: Column<Message>[] = [
  {
    title: "Message",
    layout: "text",
    cell: ({ queue, sequence, id }) => <a href={messageHref(queue, sequence)}>{id ?? `#${sequence}`}</a>,
  },
  { title: "State", cell: ({ state }) => <StateBadge state={state} /> },
  { title: "Due", cell: ({ due_at }) => <Time at={due_at} /> },
  { title: "Headers", cell: headerSummary },
  { title: "Attempt", layout: "end", cell: ({ attempt }) => attempt },
  { title: "Size", layout: "end", cell: ({ body_bytes }) => formatBytes(body_bytes) },
];

export function MessageTable({ messages, empty }: { messages: Message[]; empty?: ComponentChildren }) {
  return <Table rows={messages} columns={COLUMNS} rowKey={({ sequence }) => sequence} empty={empty} />;
}

/** A page of messages. It is not polled, so that rows do not move while the user reads them. */
export function MessageList({ queue, search }: { queue: string; search: Search }) {
  const query = { ...search, page_size: PAGE_SIZE, page_token: useParams().params.page };
  const resource = useResource(["messages", queue, query], () => listMessages(queue, query));
  const next = resource.data?.next_page_token;
  const empty = next ? (
    <Empty title="No matches so far">The search continues on the next page.</Empty>
  ) : (
    <Empty title={`No ${query.page_token ? "more " : ""}${search.state} messages match`} />
  );
  return (
    <>
      <Loaded resource={resource}>{({ messages }) => <MessageTable messages={messages} empty={empty} />}</Loaded>
      <Pager next={next} />
    </>
  );
}
