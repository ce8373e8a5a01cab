import type { MessageState, QueueCounts } from "../../api/schema";
import { formatCompact, humanize } from "../../lib/format";
import { useParams } from "../../lib/navigation";
import { Tabs } from "../../ui/controls";
import { STATES } from "./search";

interface StateTabsProps {
  current?: MessageState;
  counts?: QueueCounts;
  withAll?: boolean;
}

/** Links that change the `state` parameter of the URL. */
export function StateTabs({ current, counts, withAll }: StateTabsProps) {
  const { hrefWith } = useParams();
  const tabs = (withAll ? [undefined, ...STATES] : STATES).map((state) => ({
    label: humanize(state ?? "all") + (state && counts?.[state] ? ` (${formatCompact(counts[state])})` : ""),
    href: hrefWith({ state }),
    current: state === current,
  }));
  return <Tabs label="State" tabs={tabs} />;
}
