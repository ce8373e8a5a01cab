import { Plus } from "lucide-preact";
import { SLOW_POLL_MS, useResource } from "../../api/queries";
import { listExchanges, PAGE_SIZE } from "../../api/resources";
import type { Exchange } from "../../api/schema";
import { humanize } from "../../lib/format";
import { useDebounced } from "../../lib/forms";
import { exchangeHref, useParams } from "../../lib/navigation";
import { SearchInput } from "../../ui/controls";
import { DialogButton } from "../../ui/dialog";
import { Badge, Empty, Loaded } from "../../ui/feedback";
import { Page } from "../../ui/layout";
import { Permitted } from "../../ui/Permitted";
import { type Column, Pager, Table } from "../../ui/table";
import { CreateExchangeDialog } from "./ExchangeDialogs";
import { alternateLink, describeOptions } from "./summary";

const COLUMNS: Column<Exchange>[] = [
  {
    title: "Name",
    layout: "text",
    cell: ({ name, warnings }) => (
      <>
        <a href={exchangeHref(name)}>{name}</a> {warnings.length > 0 && <Badge tone="warning">Warning</Badge>}
      </>
    ),
  },
  { title: "Type", cell: ({ settings }) => <Badge>{humanize(settings.kind)}</Badge> },
  { title: "Options", secondary: true, cell: describeOptions },
  { title: "Alternate exchange", secondary: true, layout: "text", cell: alternateLink },
  { title: "Policy", secondary: true, cell: ({ policy }) => policy },
];

export function ExchangesPage() {
  const { params } = useParams();
  const query = { prefix: useDebounced(params.search), page_size: PAGE_SIZE, page_token: params.page };
  const resource = useResource(["exchanges", query], () => listExchanges(query), {
    pollMs: SLOW_POLL_MS,
    keepPrevious: true,
  });
  const actions = (
    <>
      <SearchInput label="Search by prefix" />
      <Permitted to="configure">
        <DialogButton label="Create exchange" icon={Plus} variant="primary" dialog={<CreateExchangeDialog />} />
      </Permitted>
    </>
  );
  const empty =
    query.prefix || query.page_token ? (
      <Empty title="No exchanges match" />
    ) : (
      <Empty title="No exchanges yet">Clients do not need one to publish directly to a queue.</Empty>
    );
  return (
    <Page
      title="Exchanges"
      subtitle="An exchange routes each message to the queues whose bindings match."
      actions={actions}
    >
      <div class="card">
        <Loaded resource={resource}>
          {({ exchanges }) => <Table rows={exchanges} columns={COLUMNS} rowKey={({ name }) => name} empty={empty} />}
        </Loaded>
        <Pager next={resource.data?.next_page_token} />
      </div>
    </Page>
  );
}
