import type { Queue } from "../../api/schema";
import { humanize } from "../../lib/format";
import { Loaded } from "../../ui/feedback";
import { Card, Properties } from "../../ui/layout";
import { Permitted } from "../../ui/Permitted";
import { GroupTable, Omissions, useErrorGroups } from "../failed/ErrorGroups";

/** Grouping errors reads the whole queue, so a larger one has only the links in its diagnosis. */
const GROUPED_MESSAGES_MAX = 10_000;

/** The destination of a push queue, and the errors of the messages that it did not accept. */
export function Push({ queue: { name, settings, counts, health, push_signed, push_owner } }: { queue: Queue }) {
  const { push } = settings;
  if (!push) return null;
  const signature = push.keep_previous_secret ? "Current and previous secret" : "Current secret";
  const values = {
    // Not a link, because opening it would send a request to the endpoint.
    Destination: <code>{push.url}</code>,
    Signature: push_signed ? signature : "None",
    Format: push.format && humanize(push.format),
    Headers: Object.keys(push.headers ?? {}).join(", ") || undefined,
    "Headers that messages may set": push.message_headers?.join(", ") || undefined,
    "Concurrent requests": push.concurrency,
    "Request timeout": push.timeout,
    "Maximum Retry-After": push.retry_after_max,
    "Set by": push_owner || undefined,
  };
  return (
    <>
      <Card title="HTTP push">
        <Properties values={values} />
      </Card>
      {health.recent_failures + counts.failed > 0 &&
        counts.scheduled + counts.ready + counts.failed <= GROUPED_MESSAGES_MAX && (
          <Permitted to="browse" on={name}>
            <Errors queue={name} />
          </Permitted>
        )}
    </>
  );
}

function Errors({ queue }: { queue: string }) {
  const resource = useErrorGroups({ queue });
  const empty = <p class="muted">The messages that failed have left this queue.</p>;
  return (
    <Card title="Push errors">
      {resource.data && <Omissions result={resource.data} />}
      <Loaded resource={resource}>{({ groups }) => <GroupTable groups={groups} empty={empty} />}</Loaded>
    </Card>
  );
}
