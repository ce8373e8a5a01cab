import type { Schedule, ScheduleDefinition } from "../../api/schema";
import { plural } from "../../lib/format";
import { queueHref, scheduleHref } from "../../lib/navigation";
import { Badge } from "../../ui/feedback";
import type { Column } from "../../ui/table";
import { RelativeTime } from "../../ui/time";

export function scheduleStatus({ paused, next_due_at, warnings }: Schedule) {
  if (paused) return <Badge tone="warning">Paused</Badge>;
  if (warnings.length) return <Badge tone="danger">{plural(warnings.length, "warning")}</Badge>;
  return next_due_at ? <Badge tone="success">Active</Badge> : <Badge>Finished</Badge>;
}

export function describeRecurrence({ cron, every, every_days, every_months, dates }: ScheduleDefinition) {
  if (cron) return <code>{cron}</code>;
  if (every_days) return `Every ${plural(every_days, "day")}`;
  if (every_months) return `Every ${plural(every_months, "month")}`;
  return dates ? plural(dates.length, "date") : `Every ${every}`;
}

export function describeDestination({ message }: ScheduleDefinition) {
  if (message?.queue) return <a href={queueHref(message.queue)}>{message.queue}</a>;
  return message && `Exchange ${message.exchange}${message.routing_key ? `, key ${message.routing_key}` : ""}`;
}

export const SCHEDULE_COLUMNS = {
  name: { title: "Schedule", layout: "text", cell: ({ name }) => <a href={scheduleHref(name)}>{name}</a> },
  status: { title: "Status", cell: scheduleStatus },
  recurrence: { title: "Recurrence", secondary: true, cell: ({ definition }) => describeRecurrence(definition) },
  zone: { title: "Time zone", secondary: true, cell: ({ definition }) => definition.time_zone },
  destination: {
    title: "Destination",
    secondary: true,
    layout: "text",
    cell: ({ definition }) => describeDestination(definition),
  },
  fired: { title: "Fired", secondary: true, layout: "end", cell: ({ fired }) => fired },
  next: { title: "Next", layout: "end", cell: ({ next_due_at: at }) => at && <RelativeTime at={at} upcoming /> },
} satisfies Record<string, Column<Schedule>>;
