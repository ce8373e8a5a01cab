import { api, read } from "../../api/client";
import { useResource } from "../../api/queries";
import type { DeadLetterQueues } from "../../api/schema";
import { formatCount } from "../../lib/format";
import { useParams } from "../../lib/navigation";
import { RefreshButton, Tabs } from "../../ui/controls";
import { Empty, Loaded, Notice } from "../../ui/feedback";
import { Page } from "../../ui/layout";
import { QueuePicker } from "../../ui/QueuePicker";
import { Groups, Retained } from "./Groups";

const TABS_MAX = 20;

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
      {queue && (
        <>
          <Retained queue={queue} />
          <Groups queue={queue} />
        </>
      )}
    </Page>
  );
}

async function loadLargestFirst() {
  const list = await read(api.GET("/api/v1/dead-letters"));
  list.queues.sort((a, b) => b.ready + b.retained - a.ready - a.retained);
  return list;
}

function QueueTabs({ list: { queues, truncated }, selected }: { list: DeadLetterQueues; selected?: string }) {
  const { hrefWith } = useParams();
  const tabs = queues.slice(0, TABS_MAX).map(({ name, ready, retained }) => ({
    label: `${name} (${formatCount(ready + retained)})`,
    href: hrefWith({ queue: name }),
    current: name === selected,
  }));
  return (
    <>
      {tabs.length > 0 && <Tabs label="Queues with dead letters" tabs={tabs} />}
      {(truncated || queues.length > TABS_MAX) && (
        <Notice tone="info">More queues may hold dead letters. Enter a queue name to inspect it.</Notice>
      )}
      {!selected && (
        <div class="card">
          <Empty title="No dead letters">
            Failed messages appear here if their queue has a dead-letter destination.
          </Empty>
        </div>
      )}
    </>
  );
}
