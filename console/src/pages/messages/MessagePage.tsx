import { api, read } from "../../api/client";
import { nullIf } from "../../api/errors";
import { useResource } from "../../api/queries";
import { getHistory } from "../../api/resources";
import type { Message } from "../../api/schema";
import { formatBytes, humanize } from "../../lib/format";
import { href, queueHref } from "../../lib/navigation";
import { RefreshButton } from "../../ui/controls";
import { Loaded, Notice } from "../../ui/feedback";
import { Card, Page, Properties } from "../../ui/layout";
import { Time } from "../../ui/time";
import { Content } from "./Content";
import { HistoryList } from "./HistoryList";
import { MessageActions } from "./MessageActions";
import { StateBadge } from "./MessageList";
import { StackTrace } from "./StackTrace";

async function load(queue: string, sequence: number) {
  const request = api.GET("/api/v1/queues/{queue}/messages/{sequence}", { params: { path: { queue, sequence } } });
  const [message, history] = await Promise.all([
    read(request).catch(nullIf("not_found")),
    getHistory(queue, { sequence }),
  ]);
  return { message, history };
}

/** The details of a message. They are not polled, because the body can be large. */
export function MessagePage({ queue, sequence }: { queue: string; sequence: string }) {
  const resource = useResource(["message", queue, sequence], () => load(queue, Number(sequence)));
  const message = resource.data?.message;
  return (
    <Page
      title={message?.id ?? `Message #${sequence}`}
      parent={{ title: `Messages in ${queue}`, href: href("/messages", { queue, state: message?.state ?? undefined }) }}
      status={message && <StateBadge state={message.state} />}
      actions={
        <>
          {message && <MessageActions message={message} />}
          <RefreshButton />
        </>
      }
    >
      <Loaded resource={resource}>
        {({ history }) => (
          <div class="columns">
            <div class="stack">
              {message ? <Details message={message} /> : <Notice tone="info">This message is not in the queue.</Notice>}
              <Card title="History">
                <HistoryList history={history} />
              </Card>
            </div>
            {message && (
              <div class="stack">
                <Content message={message} />
              </div>
            )}
          </div>
        )}
      </Loaded>
    </Page>
  );
}

function Details({ message }: { message: Message }) {
  const [death] = message.deaths;
  const values = {
    Queue: <a href={queueHref(message.queue)}>{message.queue}</a>,
    "Sequence number": String(message.sequence),
    Due: <Time at={message.due_at} />,
    Published: <Time at={message.published_at} />,
    Expires: message.expires_at && <Time at={message.expires_at} />,
    "Lease expires": message.lease_deadline && <Time at={message.lease_deadline} />,
    Consumer: message.consumer_id,
    Attempt: message.attempt,
    Priority: message.priority,
    Size: formatBytes(message.body_bytes),
    Group: message.group,
    Exchange: message.exchange,
    "Routing key": message.exchange && message.routing_key,
    "Correlation ID": message.correlation_id,
    "Reply to": message.reply_to,
    "Dead-lettered by": death && (
      <>
        <a href={queueHref(death.queue)}>{death.queue}</a> · {humanize(death.reason)}
      </>
    ),
    "Last error": death?.error,
    Worker: death?.worker,
    "Error details": death?.stack_trace && <StackTrace text={death.stack_trace} />,
  };
  return (
    <Card title="Details">
      <Properties values={values} />
    </Card>
  );
}
