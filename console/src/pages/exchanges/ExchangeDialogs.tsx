import { useState } from "preact/hooks";
import { useLocation } from "preact-iso/router";
import { api, write } from "../../api/client";
import type { Exchange, ExchangeKind } from "../../api/schema";
import type { FormValues } from "../../lib/forms";
import { exchangeHref, href } from "../../lib/navigation";
import { Checkbox, Field, Select } from "../../ui/controls";
import { ActionDialog } from "../../ui/dialog";
import { Notice } from "../../ui/feedback";
import { showToast } from "../../ui/toast";

const KINDS: Record<ExchangeKind, string> = {
  direct: "Direct",
  topic: "Topic",
  fanout: "Fanout",
  headers: "Headers",
  consistent_hash: "Consistent hash",
};

export function CreateExchangeDialog() {
  const { route } = useLocation();
  const [kind, setKind] = useState<ExchangeKind>("direct");

  async function create({ exchange = "", alternate, hash_header, ...flags }: FormValues) {
    const body = {
      kind,
      alternate,
      hash_header,
      routes_when_due: Boolean(flags.routes_when_due),
      internal: Boolean(flags.internal),
      auto_delete: Boolean(flags.auto_delete),
    };
    const { created } = await write(api.PUT("/api/v1/exchanges/{exchange}", { params: { path: { exchange } }, body }));
    if (!created) throw new Error(`exchange \`${exchange}\` already exists, and was not changed`);
    showToast("success", "The exchange was created.");
    route(exchangeHref(exchange));
  }

  return (
    <ActionDialog title="Create exchange" verb="Create" run={create}>
      <div class="fields">
        <Field label="Name">
          <input name="exchange" autocomplete="off" required />
        </Field>
        <Field label="Type">
          <Select
            options={KINDS}
            value={kind}
            onChange={(event) => setKind(event.currentTarget.value as ExchangeKind)}
          />
        </Field>
      </div>
      {kind === "consistent_hash" && (
        <Field label="Hash header" hint="Hashed instead of the routing key.">
          <input name="hash_header" autocomplete="off" placeholder="None" />
        </Field>
      )}
      <Field label="Alternate exchange" hint="Receives the messages that match no binding.">
        <input name="alternate" autocomplete="off" placeholder="None" />
      </Field>
      <Checkbox name="routes_when_due" label="Route delayed messages when they are due" />
      <Checkbox name="internal" label="Do not let clients publish to it directly" />
      <Checkbox name="auto_delete" label="Delete it with its last binding" />
    </ActionDialog>
  );
}

export function DeleteExchangeDialog({ exchange: { name, settings } }: { exchange: Exchange }) {
  const { route } = useLocation();

  async function remove({ confirmation }: FormValues) {
    if (confirmation !== name) throw new Error(`type \`${name}\` to delete this exchange`);
    await write(api.DELETE("/api/v1/exchanges/{exchange}", { params: { path: { exchange: name } } }));
    showToast("success", "The exchange was deleted.");
    route(href("/exchanges"));
  }

  return (
    <ActionDialog title="Delete exchange" verb="Delete" variant="danger" run={remove}>
      <p>
        <code>{name}</code> is deleted permanently, with all bindings from and to it. Queues keep their messages.
      </p>
      {settings.routes_when_due && (
        <Notice tone="warning">Its delayed messages cannot be routed unless it is created and bound again.</Notice>
      )}
      <Field label="Exchange name" hint="Type the name to confirm.">
        <input name="confirmation" autocomplete="off" required />
      </Field>
    </ActionDialog>
  );
}
