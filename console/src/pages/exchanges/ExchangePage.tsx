import { Plus, Trash2, Unlink } from "lucide-preact";
import { api, read } from "../../api/client";
import { SLOW_POLL_MS, useResource } from "../../api/queries";
import { PAGE_SIZE } from "../../api/resources";
import type { Binding, Exchange } from "../../api/schema";
import { humanize } from "../../lib/format";
import { exchangeHref, href, queueHref, useParams } from "../../lib/navigation";
import { IconButton } from "../../ui/controls";
import { DialogButton, openDialog } from "../../ui/dialog";
import { Badge, Loaded, Warnings } from "../../ui/feedback";
import { Card, Page, Properties } from "../../ui/layout";
import { Permitted, usePermissions } from "../../ui/Permitted";
import { type Column, Pager, Table } from "../../ui/table";
import { Time } from "../../ui/time";
import { AddBindingDialog, KEY_FIELDS, RemoveBindingDialog } from "./BindingDialogs";
import { DeleteExchangeDialog } from "./ExchangeDialogs";
import { alternateLink, describeHeaders, describeOptions } from "./summary";

export function ExchangePage({ name }: { name: string }) {
  const load = () => read(api.GET("/api/v1/exchanges/{exchange}", { params: { path: { exchange: name } } }));
  const resource = useResource(["exchange", name], load, { pollMs: SLOW_POLL_MS });
  const { data } = resource;
  const actions = data && (
    <Permitted to="configure" on={name}>
      <DialogButton label="Delete" icon={Trash2} variant="danger" dialog={<DeleteExchangeDialog exchange={data} />} />
    </Permitted>
  );
  return (
    <Page
      title={name}
      parent={{ title: "Exchanges", href: href("/exchanges") }}
      status={data && <Badge>{humanize(data.settings.kind)}</Badge>}
      actions={actions}
    >
      <Loaded resource={resource}>
        {(exchange) => (
          <>
            <Warnings warnings={exchange.warnings} />
            <Bindings exchange={exchange} />
            <Settings exchange={exchange} />
          </>
        )}
      </Loaded>
    </Page>
  );
}

function destinationLink({ queue, to_exchange }: Binding) {
  if (queue) return <a href={queueHref(queue)}>{queue}</a>;
  return (
    <>
      <a href={exchangeHref(to_exchange ?? "")}>{to_exchange}</a> <Badge>Exchange</Badge>
    </>
  );
}

function Bindings({ exchange }: { exchange: Exchange }) {
  const { name, settings } = exchange;
  const params = { path: { exchange: name }, query: { page_size: PAGE_SIZE, page_token: useParams().params.page } };
  const load = () => read(api.GET("/api/v1/exchanges/{exchange}/bindings", { params }));
  const resource = useResource(["bindings", params], load, { pollMs: SLOW_POLL_MS });
  // Changing a binding requires read on its source, and write on its destination.
  const mayRead = usePermissions(name)?.read;
  const mayBind = usePermissions()?.write && mayRead;
  const keyField = settings.kind && KEY_FIELDS[settings.kind];

  const removeButton = (binding: Binding) => (
    <Permitted to="write" on={binding.queue ?? binding.to_exchange ?? undefined}>
      <IconButton
        label="Remove binding"
        icon={Unlink}
        onClick={() => openDialog(<RemoveBindingDialog exchange={exchange} binding={binding} />)}
      />
    </Permitted>
  );
  const columns: Column<Binding>[] = [{ title: "Destination", layout: "text", cell: destinationLink }];
  if (keyField) {
    columns.push({ title: keyField.label, layout: "text", cell: ({ routing_key: key }) => key && <code>{key}</code> });
  }
  if (settings.kind === "headers") columns.push({ title: "Headers", layout: "text", cell: describeHeaders });
  if (mayBind) columns.push({ title: "Remove", layout: "end", cell: removeButton });

  const add = (
    <DialogButton label="Add binding" icon={Plus} variant="primary" dialog={<AddBindingDialog exchange={exchange} />} />
  );
  const empty = <p class="muted">This exchange has no bindings that you can see.</p>;
  return (
    <Card title="Bindings" actions={mayBind && add}>
      <Loaded resource={resource}>
        {({ bindings }) => <Table rows={bindings} columns={columns} rowKey={(_, index) => index} empty={empty} />}
      </Loaded>
      <Pager next={resource.data?.next_page_token} />
    </Card>
  );
}

function Settings({ exchange }: { exchange: Exchange }) {
  const values = {
    Options: describeOptions(exchange) || "None",
    "Alternate exchange": alternateLink(exchange) ?? "None",
    "Hash header": exchange.settings.hash_header,
    Policy: exchange.policy,
    Owner: exchange.owner,
    Created: <Time at={exchange.created_at} />,
  };
  return (
    <Card title="Settings">
      <Properties values={values} />
    </Card>
  );
}
