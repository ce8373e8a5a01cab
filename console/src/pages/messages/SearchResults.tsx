import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { SearchResult } from "../../api/schema";
import { useSearch } from "../../api/search";
import { formatCount, plural } from "../../lib/format";
import { Empty, ErrorNotice, Notice } from "../../ui/feedback";
import { Card } from "../../ui/layout";
import { BulkActions, isRetryable } from "./BulkActions";
import { Departed } from "./Departed";
import { MatchingSchedules } from "./MatchingSchedules";
import { MessageTable } from "./MessageTable";
import { StateTabs } from "./StateTabs";
import { type Search, toFilter } from "./search";

const ROWS = 100;
const ROWS_MAX = 1000;

interface SearchResultsProps {
  queue?: string;
  search: Search;
  /** A note to show instead of the bulk actions. */
  hint?: ComponentChildren;
}

/** The progress and the matches of a search. It looks complete only if the server says that it is. */
export function SearchResults({ queue, search, hint }: SearchResultsProps) {
  const [limit, setLimit] = useState(ROWS);
  const { result, isRunning, error, stop, repeat } = useSearch({ queue, filter: toFilter(search), limit });
  const { done = false, matched = 0, messages = [] } = result ?? {};
  const isCut = messages.length < matched;
  const actions = done && matched > 0 && (
    <BulkActions queue={queue} search={search} canRetry={isCut || messages.some(isRetryable)} />
  );
  const empty = done && (
    <Empty title="No matches">An ID matches from its start, and a header must match exactly.</Empty>
  );
  return (
    <>
      <StateTabs current={search.state} counts={done && !search.state ? result?.counts : undefined} withAll />
      {!isRunning && <ErrorNotice error={error} />}
      {!isRunning && !done && (result || !error) && (
        <Notice tone="warning">
          <strong>Incomplete.</strong> The search stopped early, so more messages may match.
        </Notice>
      )}
      {result && result.queues_denied > 0 && <Denied result={result} />}
      {result?.may_be_incomplete && (
        <Notice tone="warning">Messages moved between queues during the search, so some may be missing.</Notice>
      )}
      <Card
        title={`${plural(matched, "message")} found${done ? "" : " so far"}`}
        subtitle={result && coverage(result)}
        actions={hint || actions}
      >
        {!done && (
          <div class="row toolbar">
            <progress aria-label="Search progress" value={result?.examined ?? 0} max={result?.total || 1} />
            <button type="button" onClick={isRunning ? stop : repeat}>
              {isRunning ? "Stop search" : "Search again"}
            </button>
          </div>
        )}
        <MessageTable messages={messages} queue={queue} state={search.state} empty={empty} />
        {done && isCut && (
          <div class="row spread toolbar">
            <p class="muted">
              Showing {formatCount(messages.length)} of {formatCount(matched)}.
            </p>
            {messages.length === ROWS && (
              <button type="button" onClick={() => setLimit(ROWS_MAX)}>
                Show up to {formatCount(ROWS_MAX)}
              </button>
            )}
          </div>
        )}
      </Card>
      <MatchingSchedules queue={queue} search={search} />
      {done &&
        search.id_prefix &&
        !search.state &&
        !search.header?.length &&
        !messages.some(({ id }) => id === search.id_prefix) && <Departed queue={queue} id={search.id_prefix} />}
    </>
  );
}

function coverage({ done, examined, total, queues_searched }: SearchResult) {
  const part = done ? "" : `${formatCount(examined)} of `;
  return `Searched ${part}${plural(total, "message")} in ${plural(queues_searched, "queue")}.`;
}

function Denied({ result: { queues_denied, denied_names } }: { result: SearchResult }) {
  return (
    <Notice tone="warning">
      <strong>Incomplete.</strong> You may not browse {plural(queues_denied, "queue")}: {denied_names.join(", ")}
      {denied_names.length < queues_denied && " and others"}.
    </Notice>
  );
}
