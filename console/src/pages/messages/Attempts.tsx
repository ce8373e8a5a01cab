import type { HistoryEvent, HistoryEventKind, JobHistory, JobStage, Message } from "../../api/schema";
import { humanize } from "../../lib/format";
import { formatDuration, toMs } from "../../lib/time";
import { Badge, type Tone } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { Time } from "../../ui/time";
import { StackTrace } from "./StackTrace";

/** The events that end an attempt. */
const OUTCOMES: Partial<Record<HistoryEventKind, Tone>> = {
  acknowledged: "success",
  consumer_lost: "danger",
  failed: "danger",
  timed_out: "danger",
};

interface Attempt extends Pick<HistoryEvent, "kind" | "at" | "attempt" | "error" | "stack_trace" | "worker"> {
  queue?: string | null;
  startedAt?: string;
}

function attemptsIn({ queue, events }: JobStage): Attempt[] {
  return events.flatMap((event, index) => {
    if (!event.kind || !OUTCOMES[event.kind]) return [];
    const start = events[index - 1]?.kind === "delivered" ? events[index - 1] : undefined;
    const [attempt, worker] = [event.attempt ?? start?.attempt, event.worker ?? start?.worker];
    return [{ ...event, queue, attempt, worker, startedAt: start?.at }];
  });
}

/** Returns the last attempt as the message itself records it, for when the history does not. */
function storedAttempt(message?: Message | null): Attempt[] {
  const failure = message?.last_failure;
  if (!failure?.attempts) return [];
  const death = message?.deaths.find(({ queue, reason }) => queue === failure.queue && reason === failure.reason);
  return [{ ...failure, ...death, kind: "failed" }];
}

/** The finished attempts of a job that has failed, in all queues, newest first. */
export function Attempts({ history, message }: { history: JobHistory; message?: Message | null }) {
  const recorded = history.stages.flatMap(attemptsIn).reverse();
  const attempts = recorded.length > 0 ? recorded : storedAttempt(message);
  if (attempts.every(({ kind }) => kind === "acknowledged")) return null;
  const isPartial = history.truncated || history.stages.some(({ gap }) => gap);
  return (
    <Card title="Attempts" subtitle={isPartial && "Some attempts may be missing. The history below says why."}>
      <ol class="attempts">
        {attempts.map((attempt, index) => (
          <AttemptItem key={attempts.length - index} attempt={attempt} isNewest={index === 0} />
        ))}
      </ol>
    </Card>
  );
}

function AttemptItem({ attempt, isNewest }: { attempt: Attempt; isNewest: boolean }) {
  const { kind, queue, worker, at, startedAt, error, stack_trace } = attempt;
  const elapsedMs = startedAt ? toMs(at) - toMs(startedAt) : -1;
  return (
    <li>
      <div class="row spread">
        <div class="row">
          <strong>{attempt.attempt ? `Attempt ${attempt.attempt}` : "Last attempt"}</strong>
          <Badge tone={kind ? OUTCOMES[kind] : undefined}>{humanize(kind)}</Badge>
          <span class="muted">
            in {queue}
            {worker && ` on ${worker}`}
            {elapsedMs >= 0 && ` after ${elapsedMs < 1000 ? `${elapsedMs}ms` : formatDuration(elapsedMs)}`}
          </span>
        </div>
        <span class="muted small">
          <Time at={at} />
        </span>
      </div>
      {error && <code>{error}</code>}
      {stack_trace && <StackTrace text={stack_trace} open={isNewest} />}
    </li>
  );
}
