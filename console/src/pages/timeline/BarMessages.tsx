import { X } from "lucide-preact";
import { useResource } from "../../api/queries";
import { getTimeline } from "../../api/resources";
import { now } from "../../lib/clock";
import { formatCount } from "../../lib/format";
import { useParams } from "../../lib/navigation";
import { toTimestamp } from "../../lib/time";
import { IconButton, Select } from "../../ui/controls";
import { Empty, Loaded } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { BulkActions } from "../messages/BulkActions";
import { MessageList } from "../messages/MessageList";
import { formatRange, type Range, SPAN_MAX, type TimelineView } from "./range";

const reveal = (element: HTMLElement | null) => element?.scrollIntoView({ block: "nearest" });

/** The messages of one bar, one queue at a time, starting with the queue that has the most. */
export function BarMessages({ bar, view }: { bar: Range; view: TimelineView }) {
  const { params, update } = useParams();
  // The last month can end after the latest possible due time, which the server refuses in a filter.
  const due_before = bar.to < now.peek() + SPAN_MAX ? toTimestamp(bar.to) : undefined;
  const search = { state: "scheduled", due_from: toTimestamp(bar.from), due_before } as const;
  const query = {
    queue: params.queue,
    from: search.due_from,
    span: `${bar.to - bar.from}ms`,
    time_zone: view.query.time_zone,
  };
  const resource = useResource(["timeline", query], () => getTimeline(query));
  const queues = resource.data?.queues ?? [];
  const queue = (queues.find(({ name }) => name === params.bar_queue) ?? queues[0])?.name;
  const actions = (
    <>
      {queue && (
        <>
          <Select
            aria-label="Queue in this bar"
            options={Object.fromEntries(
              queues.map(({ name, messages }) => [name, `${name} (${formatCount(messages)})`]),
            )}
            value={queue}
            onChange={(event) => update({ bar_queue: event.currentTarget.value })}
          />
          <BulkActions queue={queue} search={search} />
        </>
      )}
      <IconButton icon={X} label="Clear selection" onClick={() => view.selectBar()} />
    </>
  );
  const empty = <Empty title="No messages are due in this bar">Schedules publish messages only when they fire.</Empty>;
  return (
    <div ref={reveal}>
      <Card title="Messages in the selected bar" subtitle={formatRange(bar)} actions={actions}>
        <Loaded resource={resource}>{() => (queue ? <MessageList queue={queue} search={search} /> : empty)}</Loaded>
      </Card>
    </div>
  );
}
