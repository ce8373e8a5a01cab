import { Search as SearchIcon } from "lucide-preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { refresh } from "../../api/queries";
import { type FormValues, formValues, submitTo } from "../../lib/forms";
import { href, useParams } from "../../lib/navigation";
import { Field, RefreshButton } from "../../ui/controls";
import { Notice } from "../../ui/feedback";
import { Page } from "../../ui/layout";
import { QueuePicker } from "../../ui/QueuePicker";
import { DelayQueues } from "../queues/DelayQueues";
import { QueueChooser } from "./QueueChooser";
import { QueueMessages } from "./QueueMessages";
import { SearchResults } from "./SearchResults";
import { type Search, STATES, searchError } from "./search";

export function MessagesPage() {
  const { params, update } = useParams();
  const { queue, id, header } = params;
  const [draft, setDraft] = useState<FormValues>({ queue, id, header });
  useLayoutEffect(() => setDraft({ queue, id, header }), [queue, id, header]);
  const isEdited = Object.entries(draft).some(([name, value = ""]) => value !== (params[name] ?? ""));
  function search(values: FormValues) {
    if (Object.entries(values).every(([name, value]) => params[name] === value)) refresh();
    // A new search starts in all states, so that the current tab cannot hide matches.
    else update({ ...values, state: undefined });
  }
  return (
    <Page title="Messages" subtitle="Browsing does not affect delivery." actions={<RefreshButton />}>
      <form
        class="card search-form"
        onSubmit={submitTo(search)}
        onInput={(event) => setDraft(formValues(event.currentTarget))}
      >
        <Field label="Queue">
          <QueuePicker name="queue" placeholder="All queues" queue={draft.queue} />
        </Field>
        <Field label="Message ID">
          <input name="id" value={draft.id ?? ""} placeholder="Starts with" />
        </Field>
        <Field label="Header">
          <input name="header" value={draft.header ?? ""} placeholder="name=value" />
        </Field>
        <button type="submit" class="primary">
          <SearchIcon />
          Search
        </button>
      </form>
      <Results isEdited={isEdited} />
    </Page>
  );
}

/** Bulk actions are hidden while the form is edited, because they would ignore the conditions that it shows. */
function Results({ isEdited }: { isEdited: boolean }) {
  const { params, hrefWith } = useParams();
  const { queue, id, header, error_group } = params;
  const error = searchError(new URLSearchParams(location.search));
  if (error) {
    return (
      <Notice tone="danger">
        {error} <a href={href("/messages", { queue })}>Clear the search</a>
      </Notice>
    );
  }
  const state = STATES.find((known) => known === params.state);
  const hint = isEdited && <p class="muted">Choose Search to apply your changes.</p>;
  if (!id && !header && !error_group) {
    if (queue) return <QueueMessages queue={queue} state={state} hint={hint} />;
    if (!state) return <QueueChooser />;
  }
  const search: Search = { state, id_prefix: id || undefined, header: header ? [header] : [], error_group };
  return (
    <>
      {error_group && (
        <Notice tone="info">
          Only the messages of one error group are shown.{" "}
          <a href={hrefWith({ error_group: undefined })}>Remove this condition</a>
        </Notice>
      )}
      {queue && <DelayQueues queue={queue} />}
      <SearchResults key={hrefWith({})} queue={queue || undefined} search={search} hint={hint} />
    </>
  );
}
