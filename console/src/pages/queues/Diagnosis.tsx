import type { Queue } from "../../api/schema";
import { href, messageHref } from "../../lib/navigation";
import { Notice, ServerText } from "../../ui/feedback";
import { Permitted } from "../../ui/Permitted";
import { notableCause, statusTone } from "./summary";

const LEASE_CAUSES = ["concurrency_limit", "slow_handlers", "slow_endpoint", "still_running"];

/** The server's explanation of a queue's status, with links to the messages that it concerns. */
export function Diagnosis({ queue: { name, health, counts, totals, settings } }: { queue: Queue }) {
  const { status, cause, blocking_sequence } = health;
  if (status === "healthy" || (status === "waiting" && !notableCause(health))) return null;
  const messages = (state: string) => href("/messages", { queue: name, state });
  const deadLetterQueue = (!settings.dead_letter?.exchange && settings.dead_letter?.routing_key) || undefined;
  const hasBusyLeases = counts.leased > 0 && LEASE_CAUSES.includes(cause ?? "");
  const hasFailures = cause === "retries" || (status === "failing" && cause !== "dead_letters");
  return (
    <Notice tone={statusTone(health) ?? "info"}>
      <ServerText text={health.explanation} />
      <Permitted to="browse" on={name}>
        <div class="row">
          {blocking_sequence && <a href={messageHref(name, blocking_sequence)}>Open the blocking message</a>}
          {hasBusyLeases && <a href={messages("leased")}>Show the leased messages</a>}
          {counts.failed > 0 && <a href={messages("failed")}>Show the failed jobs</a>}
          {hasFailures && counts.scheduled + counts.ready > 0 && (
            <a href={href("/retrying", { queue: name })}>Show the retries</a>
          )}
          {status === "failing" && totals.dead_lettered > 0 && (
            <a href={href("/failed", { queue: deadLetterQueue })}>Find the dead letters</a>
          )}
          {cause === "dead_letters" && <a href={href("/failed", { queue: name })}>Show the dead letters</a>}
        </div>
      </Permitted>
    </Notice>
  );
}
