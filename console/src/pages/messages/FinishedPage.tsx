import { api, read } from "../../api/client";
import { useResource } from "../../api/queries";
import { PAGE_SIZE } from "../../api/resources";
import type { FinishedJob, FinishedJobPage, HistoryEventKind } from "../../api/schema";
import { humanize, plural } from "../../lib/format";
import { href, messageHref, queueHref, useParams } from "../../lib/navigation";
import { formatTime } from "../../lib/time";
import { RefreshButton, Tabs } from "../../ui/controls";
import { Badge, Empty, Loaded, Notice } from "../../ui/feedback";
import { Page } from "../../ui/layout";
import { type Column, Pager, Table } from "../../ui/table";
import { RelativeTime } from "../../ui/time";
import { DISPOSITIONS, TONES } from "./HistoryList";

/** The outcomes that each tab selects. */
const VIEWS = new Map<string, HistoryEventKind[]>([
  ["all", []],
  ["succeeded", ["acknowledged"]],
  ["failed", ["exhausted", "rejected", "dropped"]],
  ["recalled", ["recalled", "revoked"]],
  ["other", ["expired", "evicted", "replaced", "moved", "routed"]],
]);

const columns = (queue: string): Column<FinishedJob>[] => [
  {
    title: "Job",
    layout: "text",
    cell: ({ id, id_trimmed, ending: { sequence } }) => (
      <>
        <a href={messageHref(queue, sequence)}>{id ?? `#${sequence}`}</a>
        {id_trimmed && <div class="muted small">ID no longer recorded</div>}
      </>
    ),
  },
  { title: "Outcome", cell: outcome },
  { title: "Finished", cell: ({ ending }) => <RelativeTime at={ending.at} /> },
  {
    title: "Last error",
    secondary: true,
    cell: ({ last_error }) =>
      last_error && (
        <code class="truncate" title={last_error}>
          {last_error}
        </code>
      ),
  },
];

function outcome({ attempts, ending: { kind, user, disposition } }: FinishedJob) {
  const details = [
    disposition && DISPOSITIONS[disposition],
    user && `by ${user}`,
    attempts && attempts > 1 && `after ${plural(attempts, "attempt")}`,
  ];
  return (
    <>
      <Badge tone={kind ? TONES[kind] : undefined}>{humanize(kind)}</Badge>
      <div class="muted small">{details.filter(Boolean).join(" ")}</div>
    </>
  );
}

/** Loads the next page that has jobs. The server returns empty pages while it searches a long history. */
async function load(
  queue: string,
  view: string,
  page_token: string | undefined,
  signal: AbortSignal,
): Promise<FinishedJobPage> {
  const params = { path: { queue }, query: { outcome: VIEWS.get(view), page_size: PAGE_SIZE, page_token } };
  const page = await read(api.GET("/api/v1/queues/{queue}/finished", { params, signal }));
  return page.jobs.length === 0 && page.next_page_token ? load(queue, view, page.next_page_token, signal) : page;
}

/** The jobs that have left a queue. They are not polled, so that rows do not move while the user reads them. */
export function FinishedPage({ queue }: { queue: string }) {
  const { params, hrefWith } = useParams();
  const view = params.view && VIEWS.has(params.view) ? params.view : "all";
  const resource = useResource(["finished", queue, view, params.page], ({ signal }) =>
    load(queue, view, params.page, signal),
  );
  const tabs = [...VIEWS.keys()].map((it) => ({
    label: humanize(it),
    href: hrefWith({ view: it }),
    current: it === view,
  }));
  const remedy = (
    <>
      To record every job from now on, run <code>dwell queue update {queue} --history all</code>.
    </>
  );
  return (
    <Page
      title="Finished jobs"
      subtitle="Jobs that have left the queue, newest first."
      parent={{ title: queue, href: queueHref(queue) }}
      actions={<RefreshButton />}
    >
      <Tabs label="Outcome" tabs={tabs} />
      {view === "failed" && (
        <Notice tone="info">
          Jobs that are <a href={href("/messages", { queue, state: "failed" })}>kept as failed</a> are still in the
          queue, and are not listed here.
        </Notice>
      )}
      <Loaded resource={resource}>
        {({ jobs, next_page_token, enabled, all_messages, complete, since }) =>
          enabled ? (
            <>
              {!all_messages && <Notice tone="info">Jobs without an ID may be missing. {remedy}</Notice>}
              <div class="card queue-table finished-jobs">
                <Table
                  rows={jobs}
                  columns={columns(queue)}
                  rowKey={(_, index) => index}
                  empty={<Empty title={`No ${params.page ? "more " : ""}matching jobs in the history`} />}
                />
                <Pager next={next_page_token} />
                {!complete && since && <footer class="muted small">The history starts at {formatTime(since)}.</footer>}
              </div>
            </>
          ) : (
            <Notice tone="warning">This queue records no history, so its finished jobs are unknown. {remedy}</Notice>
          )
        }
      </Loaded>
    </Page>
  );
}
