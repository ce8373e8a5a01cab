import { api, read } from "../../api/client";
import { useResource } from "../../api/queries";
import type { DeadLetterQueue, DeadLetterQueues, MessageState } from "../../api/schema";
import { formatCount, plural } from "../../lib/format";
import { useParams } from "../../lib/navigation";
import { RefreshButton, Tabs } from "../../ui/controls";
import { Empty, Loaded, Notice } from "../../ui/feedback";
import { Card, Page } from "../../ui/layout";
import { Permitted } from "../../ui/Permitted";
import { QueuePicker } from "../../ui/QueuePicker";
import { GroupTable, Omissions, RetryButton, useErrorGroups } from "./ErrorGroups";

const TABS_MAX = 20;

const total = ({ ready, retained, failed }: DeadLetterQueue) => ready + retained + failed;

export function DeadLettersPage() {
  const { params, update } = useParams();
  // This request reads every queue, so it is not polled.
  const resource = useResource(["dead-letters"], loadLargestFirst);
  const queue = params.queue ?? resource.data?.queues[0]?.name;
  const actions = (
    <>
      <QueuePicker
        aria-label="Queue"
        placeholder="Inspect any queue"
        queue={params.queue}
        onPick={(queue) => update({ queue })}
      />
      <RefreshButton />
    </>
  );
  return (
    <Page title="Dead letters" subtitle="Messages that failed, expired or were evicted." actions={actions}>
      <Loaded resource={resource}>{(list) => <QueueTabs list={list} selected={queue} />}</Loaded>
      {queue && resource.data && (
        <Errors queue={queue} counts={resource.data.queues.find(({ name }) => name === queue)} />
      )}
    </Page>
  );
}

function Errors({ queue, counts }: { queue: string; counts?: DeadLetterQueue }) {
  // The ready messages of a queue that receives no dead letters are its backlog, which can be large.
  const states: MessageState[] = counts?.ready === 0 ? ["failed", "retained"] : ["failed", "retained", "ready"];
  const resource = useErrorGroups({ queue, state: states });
  const retry = (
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
          {({ groups }) => <GroupTable groups={groups} empty={<Empty title="No dead letters in this queue" />} />}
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

function QueueTabs({ list: { queues, truncated }, selected }: { list: DeadLetterQueues; selected?: string }) {
  const { hrefWith } = useParams();
  const tabs = queues.slice(0, TABS_MAX).map((queue) => ({
    label: `${queue.name} (${formatCount(total(queue))})`,
    href: hrefWith({ queue: queue.name }),
    current: queue.name === selected,
  }));
  return (
    <>
      {tabs.length > 0 && <Tabs label="Queues with dead letters" tabs={tabs} />}
      {(truncated || queues.length > TABS_MAX) && (
        <Notice tone="info">More queues may hold dead letters. Enter a queue name to inspect it.</Notice>
      )}
      {!selected && (
        <div class="card">
          <Empty title="No dead letters">Messages appear here when a queue gives up on them.</Empty>
        </div>
      )}
    </>
  );
}
