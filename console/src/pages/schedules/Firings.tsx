import type { Firing, ScheduleDetails } from "../../api/schema";
import { humanize, plural } from "../../lib/format";
import { messageHref, useParams } from "../../lib/navigation";
import { formatTime, toMs } from "../../lib/time";
import { Badge, Empty } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { type Column, Table } from "../../ui/table";
import { RelativeTime } from "../../ui/time";
import { SearchResults } from "../messages/SearchResults";

const reveal = (element: HTMLElement | null) => element?.scrollIntoView();

export function Firings({ schedule }: { schedule: ScheduleDetails }) {
  const { hrefWith } = useParams();
  const queue = schedule.definition.message?.queue;
  function link({ sequences, due_at }: Firing) {
    const [sequence] = sequences;
    if (sequence === undefined || schedule.content_hidden) return null;
    if (queue && sequences.length === 1) return <a href={messageHref(queue, sequence)}>#{sequence}</a>;
    return (
      <a href={hrefWith({ firing: due_at ?? "any" })}>{due_at ? plural(sequences.length, "message") : "Search"}</a>
    );
  }
  const columns: Column<Firing>[] = [
    { title: "Fired", cell: ({ fired_at }) => <RelativeTime at={fired_at} /> },
    {
      title: "Outcome",
      cell: ({ outcome }) => <Badge tone={outcome === "stored" ? "success" : "warning"}>{humanize(outcome)}</Badge>,
    },
    { title: "Message", cell: link },
    { title: "Note", layout: "text", cell: ({ error, due_at }) => error ?? (!due_at && "Triggered manually") },
  ];
  const empty = <Empty title="The schedule has not fired yet" />;
  return (
    <Card title="Recent firings">
      <Table rows={schedule.history.toReversed()} columns={columns} rowKey={(_, index) => index} empty={empty} />
    </Card>
  );
}

/** The copies that an exchange routed. A firing does not record their queues, so they are found by their headers. */
export function FiredMessages({ schedule }: { schedule: string }) {
  const { firing } = useParams().params;
  if (!firing) return null;
  const dueMs = toMs(firing);
  const header = [`dwell-schedule=${schedule}`, ...(dueMs ? [`dwell-schedule-due-ms=${dueMs}`] : [])];
  return (
    <div class="stack" key={firing} ref={reveal}>
      <h2>Remaining messages of {dueMs ? `the firing at ${formatTime(dueMs)}` : "all firings"}</h2>
      <SearchResults search={{ header }} />
    </div>
  );
}
