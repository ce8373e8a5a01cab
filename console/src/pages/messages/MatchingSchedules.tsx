import { useResource } from "../../api/queries";
import { listSchedules } from "../../api/resources";
import { plural } from "../../lib/format";
import { ErrorNotice, Notice } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { Table } from "../../ui/table";
import { StopActions } from "../schedules/ScheduleActions";
import { SCHEDULE_COLUMNS } from "../schedules/summary";
import type { Search } from "./search";

const ROWS = 100;
const NAMES_MAX = 5;

interface MatchingSchedulesProps {
  queue?: string;
  search: Search;
}

/** Loads the schedules whose messages match a search. Only a header or an ID selects any. */
function useMatchingSchedules({ queue, search: { header, id_prefix } }: MatchingSchedulesProps) {
  const query = { queue, header, id_prefix, page_size: ROWS };
  const enabled = Boolean(id_prefix || header?.length);
  const { data, error } = useResource(["schedules", query], () => listSchedules(query), { enabled });
  return { schedules: data?.schedules ?? [], hasMore: Boolean(data?.next_page_token), error };
}

/** The schedules that publish matching messages, with buttons that stop them. */
export function MatchingSchedules(props: MatchingSchedulesProps) {
  const { schedules, hasMore, error } = useMatchingSchedules(props);
  if (!schedules.length) return <ErrorNotice error={error} />;
  const { name, status, recurrence, destination, next } = SCHEDULE_COLUMNS;
  return (
    <Card
      title={`${hasMore ? "More than " : ""}${plural(schedules.length, "schedule")} found`}
      subtitle="Recalling messages does not stop the schedules that publish them."
    >
      <Table
        rows={schedules}
        rowKey={(schedule) => schedule.name}
        columns={[
          name,
          status,
          recurrence,
          destination,
          next,
          {
            title: "Actions",
            layout: "end",
            cell: (schedule) => (
              <div class="row">
                <StopActions schedule={schedule} />
              </div>
            ),
          },
        ]}
      />
    </Card>
  );
}

/** A warning that schedules will go on publishing the messages that a recall selects. */
export function ActiveSchedulesNotice(props: MatchingSchedulesProps) {
  const { schedules, hasMore, error } = useMatchingSchedules(props);
  const names = schedules.filter(({ paused, next_due_at }) => !paused && next_due_at).map(({ name }) => name);
  return (
    <>
      <ErrorNotice error={error} />
      {names.length > 0 && (
        <Notice tone="warning">
          {plural(names.length, "schedule")} will go on publishing matching messages:{" "}
          {names.slice(0, NAMES_MAX).join(", ")}
          {names.length > NAMES_MAX && " and others"}. Pause or delete schedules in the search results.
        </Notice>
      )}
      {hasMore && <Notice tone="warning">Only the first {schedules.length} matching schedules were checked.</Notice>}
    </>
  );
}
