import { Search as SearchIcon } from "lucide-preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { refresh } from "../../api/queries";
import { humanize } from "../../lib/format";
import { type FormValues, formValues, submitTo } from "../../lib/forms";
import { href, useParams } from "../../lib/navigation";
import { Field, RefreshButton, Tabs } from "../../ui/controls";
import { Notice } from "../../ui/feedback";
import { Card, Page } from "../../ui/layout";
import { QueuePicker } from "../../ui/QueuePicker";
import { BulkActions } from "./BulkActions";
import { MessageList } from "./MessageList";
import { QueueChooser } from "./QueueChooser";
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
    else update(values);
  }
  return (
    <Page title="Messages" subtitle="Browsing does not lease messages or affect delivery." actions={<RefreshButton />}>
      <form
        class="card search-form"
        onSubmit={submitTo(search)}
        onInput={(event) => setDraft(formValues(event.currentTarget))}
      >
        <Field label="Queue">
          <QueuePicker name="queue" placeholder="Any queue" queue={draft.queue} />
        </Field>
        <Field label="Message ID">
          <input name="id" value={draft.id ?? ""} placeholder="Exact ID" />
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
  const { queue, id, header } = params;
  const error = searchError(new URLSearchParams(location.search));
  if (error) {
    return (
      <Notice tone="danger">
        {error} <a href={href("/messages", { queue })}>Clear the search</a>
      </Notice>
    );
  }
  if (id) return <SearchResults queue={queue} query={{ id, page_token: params.page }} />;
  if (!queue && !header) return <QueueChooser />;

  const search: Search = {
    state: STATES.find((state) => state === params.state) ?? "scheduled",
    header: header ? [header] : [],
  };
  const tabs = STATES.map((state) => ({
    label: humanize(state),
    href: hrefWith({ state }),
    current: state === search.state,
  }));
  return (
    <>
      <Tabs label="State" tabs={tabs} />
      {queue ? (
        <Card
          title={`${humanize(search.state)} messages`}
          actions={
            isEdited ? (
              <p class="muted">Choose Search to apply your changes.</p>
            ) : (
              <BulkActions queue={queue} search={search} />
            )
          }
        >
          <MessageList queue={queue} search={search} />
        </Card>
      ) : (
        <SearchResults query={search} />
      )}
    </>
  );
}
