import { SLOW_POLL_MS, useResource } from "../../api/queries";
import { listCalendars, PAGE_SIZE } from "../../api/resources";
import type { Calendar } from "../../api/schema";
import { useDebounced } from "../../lib/forms";
import { calendarHref, useParams } from "../../lib/navigation";
import { SearchInput } from "../../ui/controls";
import { Empty, Loaded } from "../../ui/feedback";
import { Page } from "../../ui/layout";
import { type Column, Pager, Table } from "../../ui/table";
import { RelativeTime } from "../../ui/time";
import { CalendarStatus } from "./summary";

const COLUMNS: Column<Calendar>[] = [
  { title: "Calendar", layout: "text", cell: ({ name }) => <a href={calendarHref(name)}>{name}</a> },
  { title: "Status", cell: (calendar) => <CalendarStatus calendar={calendar} /> },
  { title: "Time zone", secondary: true, cell: ({ definition }) => definition.time_zone },
  { title: "Dates", secondary: true, layout: "end", cell: ({ definition }) => definition.dates?.length },
  { title: "Next change", layout: "end", cell: nextChange },
];

function nextChange({ open, changes_at }: Calendar) {
  if (!changes_at) return null;
  return (
    <>
      {open ? "Closes" : "Opens"} <RelativeTime at={changes_at} upcoming />
    </>
  );
}

export function CalendarsPage() {
  const { params } = useParams();
  const query = { prefix: useDebounced(params.search), page_size: PAGE_SIZE, page_token: params.page };
  const resource = useResource(["calendars", query], () => listCalendars(query), {
    pollMs: SLOW_POLL_MS,
    keepPrevious: true,
  });
  const empty =
    query.prefix || query.page_token ? (
      <Empty title="No calendars match" />
    ) : (
      <Empty title="No calendars yet">
        Create one with <code>dwell calendar declare</code>, or from a client.
      </Empty>
    );
  return (
    <Page
      title="Calendars"
      subtitle="A calendar tells messages, queues and schedules when work may happen."
      actions={<SearchInput label="Search by prefix" />}
    >
      <div class="card">
        <Loaded resource={resource}>
          {({ calendars }) => <Table rows={calendars} columns={COLUMNS} rowKey={({ name }) => name} empty={empty} />}
        </Loaded>
        <Pager next={resource.data?.next_page_token} />
      </div>
    </Page>
  );
}
