import type { UseQueryResult } from "@tanstack/preact-query";
import { CircleAlert, CircleCheck, Inbox, Info, Lock, type LucideIcon, TriangleAlert } from "lucide-preact";
import type { ComponentChildren, RenderableProps } from "preact";
import { hasCode, isTransient } from "../api/errors";
import { capitalize } from "../lib/format";

const ICONS = { info: Info, success: CircleCheck, warning: TriangleAlert, danger: CircleAlert };

export type Tone = keyof typeof ICONS;

export function Badge({ tone, children }: RenderableProps<{ tone?: Tone }>) {
  return (
    <span class="badge" data-tone={tone}>
      {children}
    </span>
  );
}

export function Notice({ tone, children }: RenderableProps<{ tone: Tone }>) {
  const Icon = ICONS[tone];
  return (
    <div class="notice" data-tone={tone} role={tone === "warning" || tone === "danger" ? "alert" : "status"}>
      <Icon />
      <div>{children}</div>
    </div>
  );
}

/** A message from the server, which quotes names in backticks. */
export function ServerText({ text }: { text: string }) {
  const parts = capitalize(text)
    .replace(/[^.?]$/, "$&.")
    .split(/`([^`]*)`/);
  return <>{parts.map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part))}</>;
}

export function Warnings({ warnings }: { warnings: string[] }) {
  return (
    <>
      {warnings.map((text) => (
        <Notice key={text} tone="warning">
          <ServerText text={text} />
        </Notice>
      ))}
    </>
  );
}

export function ErrorNotice({ error }: { error: Error | null }) {
  if (!error) return null;
  const isUnknown = hasCode(error, "outcome_unknown");
  return (
    <Notice tone={isUnknown ? "warning" : "danger"}>
      {isUnknown && <strong>Outcome unknown. </strong>}
      <ServerText text={error.message} />
    </Notice>
  );
}

export function Empty({ title, icon: Icon = Inbox, children }: RenderableProps<{ title: string; icon?: LucideIcon }>) {
  return (
    <div class="empty">
      <Icon />
      <strong>{title}</strong>
      {children && <p>{children}</p>}
    </div>
  );
}

interface LoadedProps<T> {
  resource: UseQueryResult<T>;
  children: (data: T) => ComponentChildren;
}

/** Renders a resource, its error or a placeholder. Data stays visible during transient errors. */
export function Loaded<T>({ resource, children }: LoadedProps<T>) {
  const { data, error } = resource;
  if (data !== undefined && (!error || isTransient(error))) return <>{children(data)}</>;
  if (!error) return <div class="loading" role="progressbar" aria-label="Loading" />;
  if (hasCode(error, "permission_denied")) {
    return (
      <Empty title="You do not have access" icon={Lock}>
        <ServerText text={error.message} />
      </Empty>
    );
  }
  return (
    <div class="empty">
      <ErrorNotice error={error} />
      <button type="button" onClick={() => resource.refetch()}>
        Try again
      </button>
    </div>
  );
}
