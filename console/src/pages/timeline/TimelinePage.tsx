import { ChevronLeft, ChevronRight, ZoomIn, ZoomOut } from "lucide-preact";
import { useId } from "preact/hooks";
import { POLL_MS, useResource } from "../../api/queries";
import { getTimeline } from "../../api/resources";
import type { Timeline } from "../../api/schema";
import { formatBytes, formatCount } from "../../lib/format";
import { useParams } from "../../lib/navigation";
import { IconButton, Select, Tabs } from "../../ui/controls";
import { Loaded, Notice } from "../../ui/feedback";
import { Card, Page, Stat, Stats } from "../../ui/layout";
import { QueuePicker } from "../../ui/QueuePicker";
import { Attention } from "../queues/Attention";
import { DelayQueues } from "../queues/DelayQueues";
import { BarMessages } from "./BarMessages";
import { Histogram } from "./Histogram";
import { rangeLabel } from "./labels";
import { NextFirings } from "./NextFirings";
import { fitsBars, type TimelineView, useTimelineView } from "./range";
import { TopQueues } from "./TopQueues";

const sum = ({ buckets }: Timeline, series: "messages" | "firings") =>
  buckets.reduce((total, bucket) => total + bucket[series], 0);

export function TimelinePage() {
  const { update } = useParams();
  const view = useTimelineView();
  const { query, bar } = view;
  const resource = useResource(["timeline", query], () => getTimeline(query), { pollMs: POLL_MS, keepPrevious: true });
  const actions = (
    <>
      <QueuePicker
        aria-label="Queue"
        placeholder="All queues"
        queue={query.queue}
        onPick={(queue) => update({ queue })}
      />
      <Tabs label="Range" tabs={view.presets} />
    </>
  );
  return (
    <>
      <Attention />
      <Page title="Timeline" actions={actions}>
        <Loaded resource={resource}>
          {(timeline) => (
            <>
              <DelayQueues queue={query.queue} />
              <Summary timeline={timeline} />
              <Chart timeline={timeline} view={view} />
              {bar && fitsBars(timeline, bar) && <BarMessages bar={bar} view={view} />}
              <div class="columns">
                <TopQueues queues={timeline.queues} />
                <NextFirings queue={query.queue} />
              </div>
            </>
          )}
        </Loaded>
      </Page>
    </>
  );
}

function Summary({ timeline }: { timeline: Timeline }) {
  const { counts, firings_estimated } = timeline;
  const messages = (timeline.messages_estimated ? "≈ " : "") + formatCount(sum(timeline, "messages"));
  const firings = (firings_estimated ? "≈ " : "") + formatCount(sum(timeline, "firings"));
  return (
    <Stats>
      <Stat label="Messages due" value={messages} hint="in this range" />
      <Stat label="Schedule firings" value={firings} hint="in this range" />
      <Stat label="Scheduled" value={counts.scheduled} hint="for any time" />
      <Stat label="Ready" value={counts.ready} hint="waiting for a consumer" />
      <Stat label="Leased" value={counts.leased} hint="being processed" />
      <Stat label="Stored" value={formatBytes(counts.bytes)} hint="bodies and headers" />
    </Stats>
  );
}

function Chart({ timeline, view }: { timeline: Timeline; view: TimelineView }) {
  const helpId = useId();
  const actions = (
    <>
      <Select
        aria-label="Bar width"
        options={Object.fromEntries(view.units.map((unit) => [unit, `By ${unit}`]))}
        value={view.query.unit ?? timeline.unit ?? ""}
        onChange={(event) => view.selectUnit(event.currentTarget.value)}
      />
      <IconButton icon={ChevronLeft} label="Earlier" onClick={() => view.pan(-1)} />
      <IconButton icon={ChevronRight} label="Later" onClick={() => view.pan(1)} />
      <IconButton icon={ZoomIn} label="Zoom in" onClick={() => view.zoom(0.5)} />
      <IconButton icon={ZoomOut} label="Zoom out" onClick={() => view.zoom(2)} />
    </>
  );
  const subtitle = `${rangeLabel(timeline)} · ${timeline.time_zone}`;
  return (
    <Card title="What becomes due" subtitle={subtitle} actions={actions}>
      {timeline.truncated && (
        <Notice tone="warning">Some queues or schedules are not counted. Select one queue or a shorter range.</Notice>
      )}
      <Histogram timeline={timeline} view={view} helpId={helpId} />
      <footer class="row spread muted small">
        <div class="row">
          <span class="series messages">Messages</span>
          <span class="series firings">Schedule firings{timeline.firings_estimated && " (estimated)"}</span>
        </div>
        <p id={helpId}>
          Drag to zoom, or click a bar to list its messages. <kbd>←</kbd> <kbd>→</kbd> <kbd>Enter</kbd> select,{" "}
          <kbd>+</kbd> <kbd>-</kbd> zoom, <kbd>PgUp</kbd> <kbd>PgDn</kbd> pan
        </p>
      </footer>
    </Card>
  );
}
