import type { TimelineBucket } from "../../api/schema";

/** The least share of the chart that a series fills, so that a single message remains visible next to a million. */
const SHARE_MIN = 0.01;

/** Returns the top of the scale, and the tops of each bar's messages and of the firings that are stacked on them. */
export function stack(buckets: Pick<TimelineBucket, "messages" | "firings">[]) {
  const max = 1.05 * Math.max(...buckets.map(({ messages, firings }) => messages + firings), 4);
  const height = (count: number) => count && Math.max(count, max * SHARE_MIN);
  return {
    max,
    messages: buckets.map(({ messages }) => height(messages)),
    firings: buckets.map(({ messages, firings }) => firings && height(messages) + height(firings)),
  };
}
