import { api, read } from "../../api/client";
import { POLL_MS, useResource } from "../../api/queries";
import { plural } from "../../lib/format";
import { href } from "../../lib/navigation";
import { Notice } from "../../ui/feedback";

const SHOWN_MAX = 5;

/** Links to the delay queues that feed a queue, or any queue. The page does not show their messages as due. */
export function DelayQueues({ queue }: { queue?: string }) {
  const load = () => read(api.GET("/api/v1/delay-queues", { params: { query: { queue } } }));
  const { data } = useResource(["delay-queues", queue], load, { pollMs: POLL_MS });
  if (!data?.delay_queues.length) return null;
  const omitted = data.delay_queues.length - SHOWN_MAX;
  return (
    <Notice tone="info">
      More jobs wait in delay queues until their TTL ends. Find or recall them there.
      <div class="row">
        {data.delay_queues.slice(0, SHOWN_MAX).map(({ name, messages }) => (
          <a key={name} href={href("/messages", { queue: name })}>
            {messages > 0 ? `${name} (${plural(messages, "message")})` : name}
          </a>
        ))}
        {omitted > 0 && <span>{`and ${data.truncated ? "over " : ""}${omitted} more`}</span>}
      </div>
    </Notice>
  );
}
