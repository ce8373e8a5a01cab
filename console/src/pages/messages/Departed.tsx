import { nullIf } from "../../api/errors";
import { useResource } from "../../api/queries";
import { getHistory, listQueues } from "../../api/resources";
import { messageHref } from "../../lib/navigation";
import { Loaded } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { HistoryList } from "./HistoryList";

/** The history of each queue costs one request. */
const QUEUES_MAX = 50;

async function load(queue: string | undefined, id: string) {
  const page = queue
    ? { queues: [{ name: queue }], next_page_token: null }
    : await listQueues({ page_size: QUEUES_MAX });
  const lookups = page.queues.map(async ({ name }) => {
    const history = await getHistory(name, { id }).catch(nullIf("permission_denied", "not_found"));
    return history?.events.length ? [{ name, history }] : [];
  });
  return { found: (await Promise.all(lookups)).flat(), isComplete: !page.next_page_token };
}

/** The history of the messages with exactly this ID, which a search cannot find once they have left their queue. */
export function Departed({ queue, id }: { queue?: string; id: string }) {
  return (
    <Loaded resource={useResource(["departed", queue, id], () => load(queue, id))}>
      {({ found, isComplete }) => (
        <>
          {found.map(({ name, history }) => (
            <Card
              key={name}
              title={name}
              subtitle={`The history of the ID ${id} in this queue.`}
              actions={<a href={messageHref(name, history.events.at(-1)?.sequence ?? 0)}>Show all attempts</a>}
            >
              <HistoryList history={history} />
            </Card>
          ))}
          {!isComplete && (
            <p class="muted">
              The history of finished messages was checked only in the first {QUEUES_MAX} queues. Enter a queue name to
              check another.
            </p>
          )}
        </>
      )}
    </Loaded>
  );
}
