import { clusterApi, session, write } from "../../api/client";
import type { Quotas } from "../../api/schema";
import { type FormValues, optionalNumber } from "../../lib/forms";
import { Field, Select } from "../../ui/controls";
import { ActionDialog } from "../../ui/dialog";
import { Notice } from "../../ui/feedback";
import { showToast } from "../../ui/toast";

const REPLICAS = { 0: "Default", 1: "1", 3: "3", 5: "5" };
const QUOTAS: Record<keyof Quotas, string> = {
  queues: "Maximum queues",
  messages: "Maximum messages",
  bytes: "Maximum size (bytes)",
  connections: "AMQP connections per node",
};

async function create({ namespace = "", replicas, zones, ...values }: FormValues) {
  const body = {
    replicas: Number(replicas),
    zones: zones?.split(",").map((zone) => zone.trim()),
    quotas: Object.fromEntries(Object.keys(QUOTAS).map((name) => [name, optionalNumber(values[name])])),
  };
  const params = { path: { namespace } };
  const { created } = await write(clusterApi.PUT("/api/v1/namespaces/{namespace}", { params, body }));
  if (!created) throw new Error(`namespace \`${namespace}\` already exists, and was not changed`);
  showToast("success", "The namespace was created.");
}

export function CreateNamespaceDialog() {
  return (
    <ActionDialog title="Create namespace" verb="Create" run={create}>
      <Field label="Name" hint="AMQP clients use it as their virtual host.">
        <input name="namespace" autocomplete="off" required />
      </Field>
      <div class="fields">
        <Field label="Replicas" hint="By default 3, or 1 in a smaller cluster.">
          <Select name="replicas" options={REPLICAS} />
        </Field>
        <Field label="Zones" hint="Separated by commas.">
          <input name="zones" autocomplete="off" placeholder="All" />
        </Field>
        {Object.entries(QUOTAS).map(([name, label]) => (
          <Field key={name} label={label}>
            <input name={name} type="number" min={1} placeholder="No limit" />
          </Field>
        ))}
      </div>
      {typeof session.value === "object" && session.value.user && (
        <Notice tone="info">
          Only you get permissions in the new namespace. With single sign-on, they depend on your groups instead.
        </Notice>
      )}
    </ActionDialog>
  );
}
