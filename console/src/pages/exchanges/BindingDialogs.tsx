import { useState } from "preact/hooks";
import { api, write } from "../../api/client";
import type { Binding, Exchange, ExchangeKind } from "../../api/schema";
import { type FormValues, parseHeaders } from "../../lib/forms";
import { Checkbox, Field, Select } from "../../ui/controls";
import { ActionDialog } from "../../ui/dialog";
import { Notice } from "../../ui/feedback";
import { QueuePicker } from "../../ui/QueuePicker";
import { showToast } from "../../ui/toast";
import { describeHeaders } from "./summary";

/** What a binding's routing key means for each type of exchange that uses it. */
export const KEY_FIELDS: Partial<Record<ExchangeKind, { label: string; hint: string }>> = {
  direct: { label: "Routing key", hint: "A message must have exactly this key." },
  topic: { label: "Pattern", hint: "Words separated by dots. * matches one word, and # any number of words." },
  consistent_hash: { label: "Weight", hint: "A positive integer that sets the destination's share of the keys." },
};

export function AddBindingDialog({ exchange: { name, settings } }: { exchange: Exchange }) {
  const [destination, setDestination] = useState("queue");
  const keyField = settings.kind && KEY_FIELDS[settings.kind];

  async function add({ queue, to_exchange, routing_key, headers, match_any }: FormValues) {
    const body = {
      queue,
      to_exchange,
      routing_key,
      headers: parseHeaders(headers?.split(/\r?\n/)),
      match_any: Boolean(match_any),
    };
    const params = { path: { exchange: name } };
    const { created, warnings } = await write(api.POST("/api/v1/exchanges/{exchange}/bindings", { params, body }));
    const outcome = created ? "The binding was added" : "The binding already exists";
    if (warnings.length) showToast("warning", `${outcome}, but ${warnings.join("; ")}.`);
    else showToast("success", `${outcome}.`);
  }

  return (
    <ActionDialog title="Add binding" verb="Add" run={add}>
      <div class="fields">
        <Field label="Route to">
          <Select
            options={{ queue: "A queue", exchange: "An exchange" }}
            value={destination}
            onChange={(event) => setDestination(event.currentTarget.value)}
          />
        </Field>
        <Field label="Destination">
          {destination === "queue" ? (
            <QueuePicker name="queue" required />
          ) : (
            <input name="to_exchange" autocomplete="off" required />
          )}
        </Field>
      </div>
      {keyField && (
        <Field {...keyField}>
          <input name="routing_key" autocomplete="off" />
        </Field>
      )}
      {settings.kind === "headers" && (
        <>
          <Field label="Headers" hint="One name=value per line.">
            <textarea name="headers" rows={3} />
          </Field>
          <Checkbox name="match_any" label="One matching header is enough" />
        </>
      )}
    </ActionDialog>
  );
}

export function RemoveBindingDialog({
  exchange: { name, settings },
  binding,
}: {
  exchange: Exchange;
  binding: Binding;
}) {
  const condition = describeHeaders(binding) || binding.routing_key;

  async function remove() {
    const params = { path: { exchange: name } };
    const { existed } = await write(api.POST("/api/v1/exchanges/{exchange}/unbind", { params, body: binding }));
    if (existed) showToast("success", "The binding was removed.");
    else showToast("warning", "The binding no longer exists.");
  }

  return (
    <ActionDialog title="Remove binding" verb="Remove" variant="danger" run={remove}>
      <p>
        The binding {condition && <code>{condition}</code>} stops routing messages from <code>{name}</code> to{" "}
        <code>{binding.queue ?? binding.to_exchange}</code>.
      </p>
      {settings.routes_when_due && (
        <Notice tone="warning">This includes delayed messages that are already waiting.</Notice>
      )}
      {settings.auto_delete && <Notice tone="warning">The exchange is deleted with its last binding.</Notice>}
    </ActionDialog>
  );
}
