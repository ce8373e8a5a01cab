import { POLL_MS, useResource } from "../../api/queries";
import { listQueues } from "../../api/resources";
import { formatCount } from "../../lib/format";
import { href, queueHref } from "../../lib/navigation";
import { ErrorNotice, ServerText } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { lateness, QueueStatus } from "./summary";

const ROWS_MAX = 5;

/** The late and failing queues. Renders nothing if there are none. */
export function Attention() {
  const query = { unhealthy_first: true, page_size: ROWS_MAX + 1 };
  const { data, error } = useResource(["queues", query], () => listQueues(query), { pollMs: POLL_MS });
  const queues = data?.queues.filter(({ health }) => health.status === "late" || health.status === "failing") ?? [];
  if (queues.length === 0 && (data || !error)) return null;
  const more = queues.length > ROWS_MAX && <a href={href("/queues")}>More late and failing queues</a>;
  return (
    <Card title="Needs attention" actions={more}>
      {!data && <ErrorNotice error={error} />}
      <ul class="attention">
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
