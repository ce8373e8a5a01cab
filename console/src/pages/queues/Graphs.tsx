import { api, read } from "../../api/client";
import { POLL_MS, useResource } from "../../api/queries";
import type { QueueSample } from "../../api/schema";
import { DAY, HOUR, MINUTE, SECOND } from "../../lib/clock";
import { formatCompact } from "../../lib/format";
import { formatDuration } from "../../lib/time";
import { Loaded } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { type Chart, LineChart } from "./LineChart";

const ROUND_NUMBERS = Array.from({ length: 10 }, (_, power) => [2, 5, 10].map((digit) => digit * 10 ** power)).flat();
const times = (unit: number, counts: number[]) => counts.map((count) => count * unit);

const CHARTS: Chart<QueueSample>[] = [
  {
    title: "Depth",
    lines: [
      { label: "Ready", tone: "info", value: ({ ready }) => ready },
      { label: "Leased", tone: "success", value: ({ leased }) => leased },
    ],
    format: formatCompact,
    steps: [1, ...ROUND_NUMBERS],
  },
  {
    // These need their own scale, because they can outnumber a backlog by far.
    title: "Not yet due",
    lines: [{ label: "Scheduled", tone: "info", value: ({ scheduled }) => scheduled }],
    format: formatCompact,
    steps: [1, ...ROUND_NUMBERS],
  },
  {
    title: "Rate",
    lines: [
      { label: "Published", tone: "info", value: ({ rates }) => rates?.published },
      { label: "Acked", tone: "success", value: ({ rates }) => rates?.acknowledged },
      { label: "Failed", tone: "danger", value: ({ rates }) => rates?.failed },
    ],
    format: (rate) => `${formatCompact(rate)}/s`,
    steps: [0.1, 0.2, 0.5, 1, ...ROUND_NUMBERS],
    isAverage: true,
  },
  {
    title: "Lateness",
    lines: [{ label: "Oldest ready message", tone: "warning", value: ({ lateness_ms }) => lateness_ms }],
    format: formatDuration,
    steps: [
      SECOND,
      ...times(SECOND, [2, 5, 10, 30]),
      ...times(MINUTE, [1, 2, 5, 10, 30]),
      ...times(HOUR, [1, 2, 6, 12, 24]),
      ...times(DAY, ROUND_NUMBERS),
    ],
  },
];

export function Graphs({ queue }: { queue: string }) {
  const load = () => read(api.GET("/api/v1/queues/{queue}/samples", { params: { path: { queue } } }));
  const resource = useResource(["samples", queue], load, { pollMs: POLL_MS });
  return (
    <Card title="Last hour">
      <Loaded resource={resource}>
        {({ samples }) => (
          <div class="line-charts">
            {CHARTS.map((chart) => (
              <LineChart key={chart.title} chart={chart} samples={samples} />
            ))}
          </div>
        )}
      </Loaded>
    </Card>
  );
}
