import type { Message, MessageState } from "../../api/schema";
import { humanize } from "../../lib/format";
import { Badge, type Tone } from "../../ui/feedback";

type Status = Pick<Message, "state" | "last_failure">;

const TONES: Record<MessageState, Tone> = {
  scheduled: "info",
  ready: "success",
  leased: "warning",
  retained: "danger",
  failed: "danger",
};

/** A message's state. Dead letters and retries are also ready or scheduled, but must not look healthy. */
export function StateBadge({ message: { state, last_failure } }: { message: Status }) {
  if (last_failure && (state === "ready" || state === "scheduled")) {
    return last_failure.reason ? <Badge tone="danger">Dead letter</Badge> : <Badge tone="warning">Retrying</Badge>;
  }
  return <Badge tone={state ? TONES[state] : undefined}>{humanize(state)}</Badge>;
}
