import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { Message } from "../../api/schema";
import { formatBytes, formatCount } from "../../lib/format";
import { messageHref, queueHref } from "../../lib/navigation";
import { usePermissions } from "../../ui/Permitted";
import { type Column, Table } from "../../ui/table";
import { RelativeTime } from "../../ui/time";
import { SelectionActions } from "./BulkActions";
import { StateBadge } from "./StateBadge";

/** The copies of a message in a delayed exchange share their sequence number. */
const keyOf = ({ queue, sequence }: Message) => `${queue}/${sequence}`;
const nameOf = ({ id, sequence }: Message) => id ?? `#${sequence}`;

/** These headers repeat what the State column says. */
const DEATH_HEADER = /^x-(first-|last-)?death/;

function preview({ body, body_start, body_bytes, encoding, headers }: Message) {
  const text = encoding === "text" ? body : body_start;
  const pairs = Object.entries(headers)
    .filter(([name]) => !DEATH_HEADER.test(name))
    .map(([name, value]) => `${name}=${value}`);
  return (
    <>
      {text ? (
        <code class="truncate">{text}</code>
      ) : (
        <span class="muted">{body_bytes ? `Binary, ${formatBytes(body_bytes)}` : "No body"}</span>
      )}
      {pairs.length > 0 && <span class="truncate muted small">{pairs.join(" · ")}</span>}
    </>
  );
}

const NAME: Column<Message> = {
  title: "Message",
  layout: "text",
  cell: (message) => <a href={messageHref(message.queue, message.sequence)}>{nameOf(message)}</a>,
};
const QUEUE: Column<Message> = { title: "Queue", cell: ({ queue }) => <a href={queueHref(queue)}>{queue}</a> };
const STATE: Column<Message> = {
  title: "State",
  cell: (message) => (
    <>
      <StateBadge message={message} />
      {message.last_failure?.error && (
        <span class="truncate failure muted small" title={message.last_failure.error}>
          {message.last_failure.error}
        </span>
      )}
    </>
  ),
};
const DUE: Column<Message> = { title: "Due", cell: ({ due_at }) => <RelativeTime at={due_at} /> };
const CONTENT: Column<Message> = { title: "Body and headers", cell: preview };

interface MessageTableProps {
  messages: Message[];
  /** The queue and the state that all rows share, which then need no column. */
  queue?: string;
  state?: string;
  empty?: ComponentChildren;
}

/** Messages with the start of their bodies, and actions for the selected ones. */
export function MessageTable({ messages, queue, state, empty }: MessageTableProps) {
  const [keys, setKeys] = useState(new Set<string>());
  const selected = messages.filter((message) => keys.has(keyOf(message)));
  const select = (some: Message[]) => setKeys(new Set(some.map(keyOf)));
  const checkboxes: Column<Message> = {
    title: "Select",
    header: (
      <input
        type="checkbox"
        aria-label="Select all rows"
        checked={selected.length === messages.length}
        indeterminate={selected.length > 0 && selected.length < messages.length}
        onChange={(event) => select(event.currentTarget.checked ? messages : [])}
      />
    ),
    cell: (message) => (
      <input
        type="checkbox"
        aria-label={`Select ${nameOf(message)}`}
        checked={keys.has(keyOf(message))}
        onChange={(event) =>
          select(event.currentTarget.checked ? [...selected, message] : selected.filter((it) => it !== message))
        }
      />
    ),
  };
  const canSelect = Boolean(usePermissions(queue)?.recall);
  const showsState = !state || messages.some(({ last_failure }) => last_failure);
  const columns = [canSelect && checkboxes, NAME, !queue && QUEUE, showsState && STATE, DUE, CONTENT];
  return (
    <div class="messages">
      <Table rows={messages} columns={columns.filter((column) => column !== false)} rowKey={keyOf} empty={empty} />
      {selected.length > 0 && (
        <div class="row spread toolbar selection">
          <strong role="status">{formatCount(selected.length)} selected</strong>
          <div class="row">
            <SelectionActions messages={selected} />
          </div>
        </div>
      )}
    </div>
  );
}
