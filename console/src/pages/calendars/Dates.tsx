import { useState } from "preact/hooks";
import type { DateEntry } from "../../api/schema";
import { DAY, now } from "../../lib/clock";
import { plural } from "../../lib/format";
import { formatWeekday, toMs } from "../../lib/time";
import { Empty } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { type Column, Table } from "../../ui/table";
import { formatPeriods } from "./summary";

const FIRST_ROWS = 20;

const COLUMNS: Column<DateEntry>[] = [
  { title: "Date", cell: ({ date }) => `${formatWeekday(toMs(date))} ${date}` },
  { title: "Hours", cell: ({ periods }) => formatPeriods(periods ?? []) },
  { title: "Name", layout: "text", cell: ({ name }) => name },
];

/** The holidays, half days and extra working days of a calendar. It starts with the next ones. */
export function Dates({ dates }: { dates: DateEntry[] }) {
  const [showsAll, setShowsAll] = useState(false);
  // Two days after a date has begun in UTC, it has ended in every time zone.
  const next = dates.filter(({ date }) => toMs(date) + 2 * DAY > now.peek()).slice(0, FIRST_ROWS);

  const toggle = next.length < dates.length && (
    <button type="button" onClick={() => setShowsAll(!showsAll)}>
      {showsAll ? "Show the next dates" : `Show all ${plural(dates.length, "date")}`}
    </button>
  );
  const empty = <Empty title="No upcoming dates" />;
  return (
    <Card title="Dates" subtitle="On these dates, other hours replace the weekly ones." actions={toggle}>
      <Table rows={showsAll ? dates : next} columns={COLUMNS} rowKey={({ date }) => date} empty={empty} />
    </Card>
  );
}
