import { api, read } from "../../api/client";
import { SLOW_POLL_MS, useResource } from "../../api/queries";
import type { Calendar, DueTime, Opening } from "../../api/schema";
import { SECOND } from "../../lib/clock";
import { formatTime, formatWeekday, toMs } from "../../lib/time";
import { Empty, Loaded } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { type Column, Table } from "../../ui/table";

const ROWS = 7;

const formatLocal = ({ at, utc_offset_seconds: offset }: DueTime) =>
  `${formatWeekday(toMs(at) + offset * SECOND)} ${formatTime(at, offset)}`;

/** The times at which a calendar is open next, in its own time zone. */
export function Openings({ calendar: { name, updated_at, changes_at } }: { calendar: Calendar }) {
  const params = { path: { calendar: name }, query: { next_max: ROWS } };
  const load = () => read(api.GET("/api/v1/calendars/{calendar}/preview", { params }));
  const resource = useResource(["openings", name, updated_at, changes_at], load, { pollMs: SLOW_POLL_MS });
  return (
    <Card title="Next openings">
      <Loaded resource={resource}>
        {({ open, openings }) => {
          const isCurrent = (opening: Opening) => open && opening === openings[0];
          const columns: Column<Opening>[] = [
            { title: "Opens", cell: (opening) => (isCurrent(opening) ? "Open now" : formatLocal(opening.start)) },
            { title: "Closes", cell: ({ end }) => end && formatLocal(end) },
          ];
          const empty = <Empty title="No opening within 10 years" />;
          return <Table rows={openings} columns={columns} rowKey={({ start }) => start.at} empty={empty} />;
        }}
      </Loaded>
    </Card>
  );
}
