import type { ComponentChildren } from "preact";
import type { BulkOperation } from "../../api/bulk";
import type { Progress } from "../../api/schema";
import { formatCount } from "../../lib/format";
import { href } from "../../lib/navigation";
import { Properties } from "../../ui/layout";

function withRemedy(count: number, remedy: ComponentChildren) {
  if (!count) return null;
  return (
    <>
      {formatCount(count)}
      <div class="muted small">{remedy}</div>
    </>
  );
}

/** The messages that a bulk operation skips, with the remedies, and those that a consumer has already received. */
export function BulkExceptions({ kind, progress }: { kind: BulkOperation["kind"]; progress: Progress }) {
  const holdingQueues = progress.holding_queues.map((queue, index) => (
    <span key={queue}>
      {index > 0 && ", "}
      <a href={href("/messages", { queue })}>{queue}</a>
    </span>
  ));
  const values = {
    "Possibly processed by a consumer": progress.revoked || null,
    "Already attempted by a consumer": progress.retries_cancelled || null,
    "Failed jobs removed": progress.failed_removed || null,
    "Already due then": progress.unchanged || null,
    "Skipped: leased": withRemedy(progress.leased, "Try again when their consumers have finished."),
    "Skipped: in a delayed exchange": withRemedy(
      progress.held,
      <>Repeat the action in {holdingQueues}, where it affects all their destinations.</>,
    ),
    "Skipped: failed": withRemedy(progress.failed, "Use Retry to run them again."),
    "Skipped: deadline has passed": withRemedy(progress.expired, "Publish them again if they should still run."),
    "Skipped: origin was deleted": withRemedy(progress.queue_missing, "Create that queue again, or use Move."),
    "Skipped: destination is full": withRemedy(progress.queue_full, "Try again when it has room, or raise its limit."),
    "Skipped: another message has the ID": withRemedy(
      progress.superseded,
      kind === "reschedule"
        ? "They were removed in its favor."
        : "They stay where they are. Use Recall to remove them.",
    ),
    "Skipped: gone or changed": progress.not_found || null,
    "Queues skipped: no permission": progress.queues_denied || null,
    "Possibly missed": progress.may_be_incomplete && "Messages that moved meanwhile. Repeat the action.",
  };
  return <Properties values={values} />;
}
