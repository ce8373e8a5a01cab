import { formatCount } from "../../lib/format";
import { useParams } from "../../lib/navigation";
import { RefreshButton, Tabs } from "../../ui/controls";
import { Notice } from "../../ui/feedback";
import { QueuePicker } from "../../ui/QueuePicker";

const TABS_MAX = 20;

interface QueueTabsProps {
  /** What the queues hold, in the plural. */
  noun: string;
  counts: [queue: string, messages: number][];
  selected?: string;
  truncated?: boolean;
}

/** Links that change the `queue` parameter of the URL. */
export function QueueTabs({ noun, counts, selected, truncated }: QueueTabsProps) {
  const { hrefWith } = useParams();
  const tabs = counts.slice(0, TABS_MAX).map(([queue, messages]) => ({
    label: `${queue} (${formatCount(messages)})`,
    href: hrefWith({ queue }),
    current: queue === selected,
  }));
  return (
    <>
      {tabs.length > 0 && <Tabs label={`Queues with ${noun}`} tabs={tabs} />}
      {(truncated || counts.length > TABS_MAX) && (
        <Notice tone="info">More queues may hold {noun}. Enter a queue name to inspect it.</Notice>
      )}
    </>
  );
}

/** The page's controls, which also reach a queue that has no tab. */
export function QueueControls() {
  const { params, update } = useParams();
  return (
    <>
      <QueuePicker
        aria-label="Queue"
        placeholder="Inspect any queue"
        queue={params.queue}
        onPick={(queue) => update({ queue })}
      />
      <RefreshButton />
    </>
  );
}
