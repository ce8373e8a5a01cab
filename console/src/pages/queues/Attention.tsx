import { listUnhealthyOutboxes, type UnhealthyOutbox } from "../../api/outboxes";
import { POLL_MS, useResource } from "../../api/queries";
import { listQueues } from "../../api/resources";
import { formatCount } from "../../lib/format";
import { href, namespace, queueHref } from "../../lib/navigation";
import { Badge, ErrorNotice, ServerText } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { lateness, QueueStatus } from "./summary";

const ROWS_MAX = 5;

function OutboxRow({ outbox }: { outbox: UnhealthyOutbox }) {
  return (
    <li>
      <div class="row">
        <span>Outbox {outbox.name}</span>
        <Badge tone="danger">{outbox.absent_since ? "No relay" : "Relay problem"}</Badge>
        {outbox.namespace !== namespace && <span class="small">in namespace {outbox.namespace}</span>}
      </div>
      <p class="muted small">
        <ServerText text={outbox.warning} />
      </p>
    </li>
  );
}

/** The unhealthy outboxes of all namespaces, and the late and failing queues. Renders nothing if there are none. */
export function Attention() {
  const query = { unhealthy_first: true, page_size: ROWS_MAX + 1 };
  const { data, error } = useResource(["queues", query], () => listQueues(query), { pollMs: POLL_MS });
  const queues = data?.queues.filter(({ health }) => health.status === "late" || health.status === "failing") ?? [];
  const relays = useResource(["outboxes"], () => listUnhealthyOutboxes(namespace, ROWS_MAX + 1), { pollMs: POLL_MS });
  const outboxes = relays.data ?? [];
  const loadError = (data ? null : error) ?? (relays.data ? null : relays.error);
  if (queues.length === 0 && outboxes.length === 0 && !loadError) return null;
  const more = queues.length > ROWS_MAX && <a href={href("/queues")}>More late and failing queues</a>;
  return (
    <Card title="Needs attention" actions={more}>
      {loadError && <ErrorNotice error={loadError} />}
      <ul class="attention">
        {outboxes.slice(0, ROWS_MAX).map((outbox) => (
          <OutboxRow key={JSON.stringify([outbox.namespace, outbox.user, outbox.name])} outbox={outbox} />
        ))}
        {outboxes.length > ROWS_MAX && (
          <li class="muted small">
            <p>
              More outboxes need attention. <code>dwell status</code> lists them all.
            </p>
          </li>
        )}
        {queues.slice(0, ROWS_MAX).map((queue) => (
          <li key={queue.name}>
            <div class="row">
              <a href={queueHref(queue.name)}>{queue.name}</a>
              <QueueStatus queue={queue} />
              {queue.health.status === "late" && (
                <span class="small">
                  {formatCount(queue.counts.ready)} ready, {lateness(queue)} late
                </span>
              )}
            </div>
            <p class="muted small">
              <ServerText text={queue.health.explanation} />
            </p>
          </li>
        ))}
      </ul>
    </Card>
  );
}
