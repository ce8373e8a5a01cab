import { Plus } from "lucide-preact";
import { POLL_MS, useResource } from "../../api/queries";
import { listSchedules, PAGE_SIZE } from "../../api/resources";
import { useDebounced } from "../../lib/forms";
import { useParams } from "../../lib/navigation";
import { SearchInput } from "../../ui/controls";
import { DialogButton } from "../../ui/dialog";
import { Empty, Loaded } from "../../ui/feedback";
import { Page } from "../../ui/layout";
import { Permitted } from "../../ui/Permitted";
import { Pager, Table } from "../../ui/table";
import { ScheduleDialog } from "./ScheduleDialog";
import { SCHEDULE_COLUMNS } from "./summary";

const COLUMNS = Object.values(SCHEDULE_COLUMNS);

export function SchedulesPage() {
  const { params } = useParams();
  const query = { prefix: useDebounced(params.search), page_size: PAGE_SIZE, page_token: params.page };
  const resource = useResource(["schedules", query], () => listSchedules(query), {
    pollMs: POLL_MS,
    keepPrevious: true,
  });
  const actions = (
    <>
      <SearchInput label="Search by prefix" />
      <Permitted to="configure">
        <DialogButton label="Create schedule" icon={Plus} variant="primary" dialog={<ScheduleDialog />} />
      </Permitted>
    </>
  );
  const empty =
    query.prefix || query.page_token ? (
      <Empty title="No schedules match" />
    ) : (
      <Empty title="No schedules yet">Create one from a cron expression, an interval or a list of dates.</Empty>
    );
  return (
    <Page title="Schedules" subtitle="A schedule publishes a message each time it fires." actions={actions}>
      <div class="card">
        <Loaded resource={resource}>
          {({ schedules }) => <Table rows={schedules} columns={COLUMNS} rowKey={({ name }) => name} empty={empty} />}
        </Loaded>
        <Pager next={resource.data?.next_page_token} />
      </div>
    </Page>
  );
}
