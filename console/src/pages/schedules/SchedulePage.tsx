import { api, read } from "../../api/client";
import { POLL_MS, useResource } from "../../api/queries";
import type { Firing, Schedule, ScheduleDetails } from "../../api/schema";
import { humanize } from "../../lib/format";
import { href } from "../../lib/navigation";
import { Badge, Empty, Loaded, Notice, Warnings } from "../../ui/feedback";
import { Card, Page, Properties } from "../../ui/layout";
import { type Column, Table } from "../../ui/table";
import { RelativeTime, Time } from "../../ui/time";
import { Content } from "../messages/Content";
import { ScheduleActions } from "./ScheduleActions";
import { describeDestination, describeRecurrence, scheduleStatus } from "./summary";
import { LOOKAHEAD, Upcoming } from "./Upcoming";

export function SchedulePage({ name }: { name: string }) {
  const params = { path: { schedule: name }, query: { next_max: LOOKAHEAD } };
  const load = () => read(api.GET("/api/v1/schedules/{schedule}", { params }));
  const resource = useResource(["schedule", name], load, { pollMs: POLL_MS });
  const { data } = resource;
  return (
    <Page
      title={name}
      parent={{ title: "Schedules", href: href("/schedules") }}
      status={data && scheduleStatus(data)}
      actions={data && <ScheduleActions schedule={data} />}
    >
      <Loaded resource={resource}>{(schedule) => <Details schedule={schedule} />}</Loaded>
    </Page>
  );
}

const FIRING_COLUMNS: Column<Firing>[] = [
  { title: "Fired", cell: ({ fired_at }) => <RelativeTime at={fired_at} /> },
  {
    title: "Outcome",
    cell: ({ outcome }) => <Badge tone={outcome === "stored" ? "success" : "warning"}>{humanize(outcome)}</Badge>,
  },
  { title: "Note", layout: "text", cell: ({ error, due_at }) => error ?? (!due_at && "Triggered manually") },
];

function Details({ schedule }: { schedule: ScheduleDetails }) {
  const { definition, history, next_due: times } = schedule;
  return (
    <>
      <Warnings warnings={schedule.warnings} />
      <div class="columns">
        <div class="stack">
          <Definition schedule={schedule} />
          {schedule.content_hidden ? (
            <Notice tone="info">You need the browse permission to see the message.</Notice>
          ) : (
            definition.message && <Content message={definition.message} />
          )}
        </div>
        <div class="stack">
          <Card title="Upcoming firings" subtitle={schedule.paused && "The schedule does not fire while it is paused."}>
            <Upcoming times={times} zone={definition.time_zone} />
          </Card>
          <Card title="Recent firings">
            <Table
              rows={history.toReversed()}
              columns={FIRING_COLUMNS}
              rowKey={(_, index) => index}
              empty={<Empty title="The schedule has not fired yet" />}
            />
          </Card>
        </div>
      </div>
    </>
  );
}

function Definition({ schedule }: { schedule: Schedule }) {
  const { definition } = schedule;
  const values = {
    Recurrence: describeRecurrence(definition),
    "Time zone": definition.time_zone,
    Destination: describeDestination(definition),
    Starts: definition.start_at && <Time at={definition.start_at} />,
    Ends: definition.end_at && <Time at={definition.end_at} />,
    Jitter: definition.jitter,
    "Missed firings": humanize(definition.misfire ?? "once"),
    "Overlapping runs": humanize(definition.overlap ?? "allow"),
    Fired: schedule.fired,
    "Firings left": schedule.firings_left,
    Owner: schedule.owner,
    Created: <Time at={schedule.created_at} />,
  };
  return (
    <Card title="Definition">
      <Properties values={values} />
    </Card>
  );
}
