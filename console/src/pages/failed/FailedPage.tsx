import { api, read } from "../../api/client";
import { useResource } from "../../api/queries";
import type { DeadLetterQueue, MessageState } from "../../api/schema";
import { plural } from "../../lib/format";
import { useParams } from "../../lib/navigation";
import { Empty, Loaded, Notice } from "../../ui/feedback";
import { Card, Page } from "../../ui/layout";
import { Permitted } from "../../ui/Permitted";
import { GroupTable, Omissions, RetryButton, useErrorGroups } from "./ErrorGroups";
import { QueueControls, QueueTabs } from "./QueueTabs";

const total = ({ ready, retained, failed }: DeadLetterQueue) => ready + retained + failed;

export function FailedPage() {
  const { params } = useParams();
  // This request reads every queue, so it is not polled.
  const resource = useResource(["dead-letters"], loadLargestFirst);
  const queue = params.queue ?? resource.data?.queues[0]?.name;
  return (
    <Page
      title="Failed jobs"
      subtitle="Jobs that a queue gave up on, and kept or moved to a dead-letter queue."
      actions={<QueueControls />}
    >
      <Loaded resource={resource}>
        {({ queues, truncated }) => (
          <>
            <QueueTabs
              noun="failed jobs"
              counts={queues.map((it) => [it.name, total(it)])}
              selected={queue}
              truncated={truncated}
            />
            {queue ? (
              <Errors queue={queue} counts={queues.find(({ name }) => name === queue)} />
            ) : (
              <div class="card">
                <Empty title="No failed jobs">Jobs appear here when a queue gives up on them.</Empty>
              </div>
            )}
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Errors({ queue, counts }: { queue: string; counts?: DeadLetterQueue }) {
  // The ready messages of a queue that receives no dead letters are its backlog, which can be large.
  const states: MessageState[] = counts?.ready === 0 ? ["failed", "retained"] : ["failed", "retained", "ready"];
  const resource = useErrorGroups({ queue, state: states });
  const retry = resource.data?.groups.length !== 0 && (
    <Permitted to="recall" on={queue}>
      <RetryButton label="Retry all" queue={queue} filter={{ states }} />
    </Permitted>
  );
  return (
    <>
      {counts && counts.retained > 0 && (
        <Notice tone="warning">
          This queue retains {plural(counts.retained, "message")} without a route to a destination.
        </Notice>
      )}
      {resource.data && <Omissions result={resource.data} />}
      <Card title={`Errors in ${queue}`} subtitle="Numbers and IDs are shown as *." actions={retry}>
        <Loaded resource={resource}>
          {({ groups }) => <GroupTable groups={groups} empty={<Empty title="No failed jobs in this queue" />} />}
        </Loaded>
      </Card>
    </>
  );
}

async function loadLargestFirst() {
  const list = await read(api.GET("/api/v1/dead-letters"));
  list.queues.sort((a, b) => total(b) - total(a));
  return list;
}
