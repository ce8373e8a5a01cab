import { nullIf } from "../../api/errors";
import { useResource } from "../../api/queries";
import { getHistory, listMessages, listQueues, type QueryOf } from "../../api/resources";
import { plural } from "../../lib/format";
import { useParams } from "../../lib/navigation";
import { Empty, Loaded, Notice } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { Pager } from "../../ui/table";
import { HistoryList } from "./HistoryList";
import { MessageTable } from "./MessageList";

/** There is no index across queues, so each one costs at least one request. */
const QUEUES_MAX = 25;
const MESSAGES_PER_QUEUE = 10;

type Query = QueryOf<"list_messages">;
type Found = Awaited<ReturnType<typeof searchQueue>>;

async function searchQueue(queue: string, query: Query) {
  const page = await listMessages(queue, { ...query, page_size: MESSAGES_PER_QUEUE });
  const history = query.id && page.messages.length === 0 ? await getHistory(queue, { id: query.id }) : undefined;
  return { queue, history, ...page };
}

async function search(queue: string | undefined, query: Query) {
  if (queue) return { results: [await searchQueue(queue, query)], isComplete: true };
  const { queues, next_page_token } = await listQueues({ page_size: QUEUES_MAX });
  const searches = queues.map(({ name }) => searchQueue(name, query).catch(nullIf("permission_denied", "not_found")));
  return { results: (await Promise.all(searches)).filter((found) => found !== null), isComplete: !next_page_token };
}

const isRelevant = (found: Found) => found.messages.length || found.history?.events.length || found.next_page_token;

/** The matches in one queue or in several, including the history of messages that have left their queue. */
export function SearchResults({ queue, query }: { queue?: string; query: Query }) {
  const resource = useResource(["search", queue, query], () => search(queue, query));
  return (
    <Loaded resource={resource}>
      {({ results, isComplete }) => (
        <>
          {isComplete ? (
            <p class="muted">Searched {plural(results.length, "queue")}.</p>
          ) : (
            <Notice tone="warning">
              Searched only the first {plural(results.length, "queue")}. Enter a queue name to search another.
            </Notice>
          )}
          {results.filter(isRelevant).map((found) => (
            <QueueResults key={found.queue} found={found} />
          ))}
          {!results.some(isRelevant) && <Empty title="No messages found">IDs and headers must match exactly.</Empty>}
          {queue && <Pager next={results[0]?.next_page_token} />}
        </>
      )}
    </Loaded>
  );
}

function QueueResults({ found: { queue, messages, history, next_page_token } }: { found: Found }) {
  const { params, hrefWith } = useParams();
  const label = next_page_token ? "Continue in this queue" : "Search only this queue";
  return (
    <Card
      title={queue}
      subtitle={history && "The message has left this queue. This is its history."}
      actions={!params.queue && <a href={hrefWith({ queue })}>{label}</a>}
    >
      {history ? (
        <HistoryList history={history} />
      ) : (
        <MessageTable messages={messages} empty={<Empty title="No matches so far" />} />
      )}
    </Card>
  );
}
