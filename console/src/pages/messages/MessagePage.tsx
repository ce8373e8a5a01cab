import { api, read } from "../../api/client";
import { nullIf } from "../../api/errors";
import { useResource } from "../../api/queries";
import type { DeathReason, Message } from "../../api/schema";
import { formatBytes, plural } from "../../lib/format";
import { href, queueHref } from "../../lib/navigation";
import { RefreshButton } from "../../ui/controls";
import { Loaded, Notice } from "../../ui/feedback";
import { Card, Page, Properties } from "../../ui/layout";
import { RelativeTime, Time } from "../../ui/time";
import { Attempts } from "./Attempts";
import { Content } from "./Content";
import { JobHistoryList } from "./HistoryList";
import { MessageActions } from "./MessageActions";
import { StateBadge } from "./StateBadge";

const REASONS: Record<DeathReason, string> = {
  exhausted: "Ran out of attempts in",
  expired: "Expired in",
  overflow: "Evicted from",
  rejected: "Rejected in",
};

/** Loads a job's history, and its message in the given queue or else in the queue that it has moved to. */
async function load(queue: string, sequence: number) {
  const params = { path: { queue }, query: { sequence } };
  const history = await read(api.GET("/api/v1/queues/{queue}/job-history", { params }));
  const current = history.stages.find((stage) => stage.state && (stage.sequence ?? 0) >= sequence);
  const path = { queue: current?.queue ?? queue, sequence: current?.sequence ?? sequence };
  const request = api.GET("/api/v1/queues/{queue}/messages/{sequence}", { params: { path } });
  return { history, message: await read(request).catch(nullIf("not_found")) };
}

/** The details of a message. They are not polled, because the body can be large. */
export function MessagePage({ queue, sequence }: { queue: string; sequence: string }) {
  const resource = useResource(["message", queue, sequence], () => load(queue, Number(sequence)));
  const message = resource.data?.message;
  return (
    <Page
      title={message?.id ?? `Message #${sequence}`}
      parent={{ title: `Messages in ${queue}`, href: href("/messages", { queue }) }}
      status={message && <StateBadge message={message} />}
      actions={
        <>
          {message && <MessageActions message={message} />}
          <RefreshButton />
        </>
      }
    >
      <Loaded resource={resource}>
        {({ history }) => (
          <>
            {!message && <Notice tone="info">This message is not in the queue.</Notice>}
            {message && message.queue !== queue && (
              <Notice tone="info">
                This job has moved, and is now in <code>{message.queue}</code>.
              </Notice>
            )}
            {message && <FailureNotice message={message} />}
            <Attempts history={history} message={message} />
            <div class="columns">
              {message && (
                <div class="stack">
                  <Details message={message} />
                  <Content message={message} />
                </div>
              )}
              <div class="stack">
                <Card title="History">
                  <JobHistoryList history={history} />
                </Card>
              </div>
            </div>
          </>
        )}
      </Loaded>
    </Page>
  );
}

function FailureNotice({ message: { queue, state, due_at, last_failure: failure } }: { message: Message }) {
  if (!failure) return null;
  const { reason, attempts, error_group } = failure;
  return (
    <Notice tone={reason ? "danger" : "warning"}>
      <strong>{reason ? `${REASONS[reason]} ${failure.queue}` : `Failed ${plural(attempts, "time")}`}.</strong>{" "}
      {!reason && state === "scheduled" && (
        <>
          The next attempt is due <RelativeTime at={due_at} upcoming />.{" "}
        </>
      )}
      <a href={href("/messages", { queue, error_group })}>Show similar failures</a>
    </Notice>
  );
}

function Details({ message }: { message: Message }) {
  const [death] = message.deaths;
  // A message's publish time is reset when it moves to another queue.
  const hasMoved = message.deaths.some(({ queue, moved }) => moved || queue !== message.queue);
  const values = {
    Queue: <a href={queueHref(message.queue)}>{message.queue}</a>,
    "Sequence number": String(message.sequence),
    Due: <Time at={message.due_at} />,
    [hasMoved ? "Moved here" : "Published"]: <Time at={message.published_at} />,
    Expires: message.expires_at && <Time at={message.expires_at} />,
    "Lease expires": message.lease_deadline && <Time at={message.lease_deadline} />,
    Consumer: message.consumer_id,
    Attempt: message.state === "leased" && message.attempt,
    "Failed attempts": message.last_failure?.attempts,
    Priority: message.priority,
    Size: formatBytes(message.body_bytes),
    Group: message.group,
    Exchange: message.exchange,
    "Routing key": message.exchange && message.routing_key,
    "Correlation ID": message.correlation_id,
    "Reply to": message.reply_to,
    "Dead-lettered by": death && death.queue !== message.queue && <a href={queueHref(death.queue)}>{death.queue}</a>,
  };
  return (
    <Card title="Details">
      <Properties values={values} />
    </Card>
  );
}
