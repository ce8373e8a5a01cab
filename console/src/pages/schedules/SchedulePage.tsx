import { api, read } from "../../api/client";
import { POLL_MS, useResource } from "../../api/queries";
import type { Schedule, ScheduleDetails } from "../../api/schema";
import { humanize } from "../../lib/format";
import { calendarHref, href } from "../../lib/navigation";
import { Loaded, Notice, Warnings } from "../../ui/feedback";
import { Card, Page, Properties } from "../../ui/layout";
import { Time } from "../../ui/time";
import { Content } from "../messages/Content";
import { FiredMessages, Firings } from "./Firings";
import { WHEN_CLOSED } from "./form";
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

function Details({ schedule }: { schedule: ScheduleDetails }) {
  const { definition, next_due: times } = schedule;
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
        </div>
      </div>
      <Firings schedule={schedule} />
      <FiredMessages schedule={schedule.name} />
    </>
  );
}

function Definition({ schedule }: { schedule: Schedule }) {
  const { definition } = schedule;
  const values = {
    Recurrence: describeRecurrence(definition),
    "Time zone": definition.time_zone,
    Calendar: definition.calendar && <a href={calendarHref(definition.calendar)}>{definition.calendar}</a>,
    "When closed": definition.calendar && WHEN_CLOSED[definition.when_closed ?? "skip"],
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
