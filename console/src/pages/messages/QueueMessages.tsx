import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { useResource } from "../../api/queries";
import { getQueue } from "../../api/resources";
import type { MessageState } from "../../api/schema";
import { humanize } from "../../lib/format";
import { finishedHref, useParams } from "../../lib/navigation";
import { Loaded } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { BulkActions } from "./BulkActions";
import { MessageList } from "./MessageList";
import { StateTabs } from "./StateTabs";
import { STATES } from "./search";

interface QueueMessagesProps {
  queue: string;
  state?: MessageState;
  /** A note to show instead of the bulk actions. */
  hint?: ComponentChildren;
}

/** A queue's messages in one state, in delivery order. The default is the first state that has messages. */
export function QueueMessages({ queue, state, hint }: QueueMessagesProps) {
  const { update } = useParams();
  const resource = useResource(["queue-counts", queue], () => getQueue(queue));
  const { counts, health } = resource.data ?? {};
  useEffect(() => {
    // The choice goes into the URL, so that the tab stays when an action empties it.
    if (!state && counts) update({ state: STATES.find((it) => counts[it]) ?? "scheduled" }, { replace: true });
  }, [state, counts, update]);
  if (!state) return <Loaded resource={resource}>{() => null}</Loaded>;
  const canRetry = state !== "ready" || health?.cause === "dead_letters";
  return (
    <>
      <div class="row spread">
        <StateTabs current={state} counts={counts} />
        <a href={finishedHref(queue)}>Finished jobs</a>
      </div>
      <Card
        title={`${humanize(state)} messages`}
        actions={hint || <BulkActions queue={queue} search={{ state }} canRetry={canRetry} />}
      >
        <MessageList queue={queue} search={{ state }} />
      </Card>
    </>
  );
}
