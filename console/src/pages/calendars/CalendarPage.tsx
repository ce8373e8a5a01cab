import { Trash2 } from "lucide-preact";
import { useLocation } from "preact-iso/router";
import { api, read, write } from "../../api/client";
import { POLL_MS, useResource } from "../../api/queries";
import type { Calendar, CalendarDetails } from "../../api/schema";
import { href, queueHref, scheduleHref } from "../../lib/navigation";
import { ActionDialog, DialogButton } from "../../ui/dialog";
import { Empty, Loaded, Warnings } from "../../ui/feedback";
import { Card, Page, Properties } from "../../ui/layout";
import { Permitted } from "../../ui/Permitted";
import { type Column, Table } from "../../ui/table";
import { Time } from "../../ui/time";
import { showToast } from "../../ui/toast";
import { Dates } from "./Dates";
import { Openings } from "./Openings";
import { CalendarStatus, weeklyHours } from "./summary";

/** The number of queues, and of schedules, after which the server ends its list. */
const USES_LISTED_MAX = 100;

export function CalendarPage({ name }: { name: string }) {
  const load = () => read(api.GET("/api/v1/calendars/{calendar}", { params: { path: { calendar: name } } }));
  const resource = useResource(["calendar", name], load, { pollMs: POLL_MS });
  const { data } = resource;
  return (
    <Page
      title={name}
      parent={{ title: "Calendars", href: href("/calendars") }}
      status={data && <CalendarStatus calendar={data} />}
      actions={data && <DeleteButton name={name} />}
    >
      <Loaded resource={resource}>
        {(calendar) => (
          <>
            <Warnings warnings={calendar.warnings} />
            <div class="columns">
              <Card title="Weekly hours" subtitle={calendar.definition.time_zone}>
                <Properties values={weeklyHours(calendar.definition.weekly)} />
              </Card>
              <Openings calendar={calendar} />
            </div>
            <Dates dates={calendar.definition.dates ?? []} />
            <div class="columns">
              <Uses calendar={calendar} />
              <Declaration calendar={calendar} />
            </div>
          </>
        )}
      </Loaded>
    </Page>
  );
}

interface Use {
  kind: string;
  name: string;
  link: string;
}

const USE_COLUMNS: Column<Use>[] = [
  { title: "Name", layout: "text", cell: ({ name, link }) => <a href={link}>{name}</a> },
  { title: "Kind", cell: ({ kind }) => kind },
];

function Uses({ calendar: { queues, schedules } }: { calendar: CalendarDetails }) {
  const rows: Use[] = [
    ...queues.map((name) => ({ kind: "Queue", name, link: queueHref(name) })),
    ...schedules.map((name) => ({ kind: "Schedule", name, link: scheduleHref(name) })),
  ];
  const mayBeMore = Math.max(queues.length, schedules.length) >= USES_LISTED_MAX;
  const empty = <Empty title="No queues or schedules that you may see">Publishers may still name this calendar.</Empty>;
  return (
    <Card title="Used by" subtitle={mayBeMore && `The first ${USES_LISTED_MAX} of each kind.`}>
      <Table rows={rows} columns={USE_COLUMNS} rowKey={({ link }) => link} empty={empty} />
    </Card>
  );
}

function Declaration({ calendar }: { calendar: Calendar }) {
  const values = {
    "Last year covered": calendar.definition.last_year_covered?.toString(),
    Version: calendar.version,
    Owner: calendar.owner,
    Updated: <Time at={calendar.updated_at} />,
    Created: <Time at={calendar.created_at} />,
  };
  return (
    <Card title="Declaration">
      <Properties values={values} />
    </Card>
  );
}

function DeleteButton({ name }: { name: string }) {
  const { route } = useLocation();

  async function remove() {
    await write(api.DELETE("/api/v1/calendars/{calendar}", { params: { path: { calendar: name } } }));
    showToast("success", "The calendar was deleted.");
    route(href("/calendars"));
  }

  const dialog = (
    <ActionDialog title="Delete calendar" verb="Delete" variant="danger" run={remove}>
      <p>
        <code>{name}</code> is deleted permanently. Stored messages keep their due times, but a publish that names the
        calendar will fail.
      </p>
    </ActionDialog>
  );
  return (
    <Permitted to="configure" on={name}>
      <DialogButton label="Delete" icon={Trash2} variant="danger" dialog={dialog} />
    </Permitted>
  );
}
