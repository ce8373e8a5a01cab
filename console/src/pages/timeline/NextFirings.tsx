import { SLOW_POLL_MS, useResource } from "../../api/queries";
import { listSchedules } from "../../api/resources";
import type { Schedule } from "../../api/schema";
import { href } from "../../lib/navigation";
import { toMs } from "../../lib/time";
import { Empty, Loaded } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { Table } from "../../ui/table";
import { SCHEDULE_COLUMNS } from "../schedules/summary";

const ROWS_MAX = 5;
const COLUMNS = [SCHEDULE_COLUMNS.name, SCHEDULE_COLUMNS.recurrence, SCHEDULE_COLUMNS.next];

function soonest(schedules: Schedule[], queue?: string) {
  return schedules
    .filter(({ next_due_at, definition }) => next_due_at && (!queue || definition.message?.queue === queue))
    .sort((a, b) => toMs(a.next_due_at ?? 0) - toMs(b.next_due_at ?? 0))
    .slice(0, ROWS_MAX);
}

export function NextFirings({ queue }: { queue?: string }) {
  const resource = useResource(["schedules"], () => listSchedules({}), { pollMs: SLOW_POLL_MS });
  const subtitle = resource.data?.next_page_token && `Among the first ${resource.data.schedules.length} schedules`;
  const empty = <Empty title={queue ? "No active schedule publishes directly to this queue" : "No active schedules"} />;
  return (
    <Card title="Next firings" subtitle={subtitle} actions={<a href={href("/schedules")}>All schedules</a>}>
      <Loaded resource={resource}>
        {({ schedules }) => (
          <Table rows={soonest(schedules, queue)} columns={COLUMNS} rowKey={({ name }) => name} empty={empty} />
        )}
      </Loaded>
    </Card>
  );
}
