import { type LucideIcon, RefreshCw } from "lucide-preact";
import { cloneElement, type SelectHTMLAttributes, type VNode } from "preact";
import { useId } from "preact/hooks";
import { refresh } from "../api/queries";
import { useParams } from "../lib/navigation";

interface IconButtonProps {
  icon: LucideIcon;
  label: string;
  onClick: () => void;
}

export function IconButton({ icon: Icon, label, onClick }: IconButtonProps) {
  return (
    <button type="button" class="icon" aria-label={label} title={label} onClick={onClick}>
      <Icon />
    </button>
  );
}

export function RefreshButton() {
  return <IconButton icon={RefreshCw} label="Refresh" onClick={refresh} />;
}

/** A form control with a label and an optional hint. */
export function Field({ label, hint, children }: { label: string; hint?: string; children: VNode }) {
  const id = useId();
  const hintId = hint && `${id}-hint`;
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {cloneElement(children, { id, "aria-describedby": hintId })}
      {hint && (
        <p id={hintId} class="muted small">
          {hint}
        </p>
      )}
    </div>
  );
}

interface CheckboxProps {
  name: string;
  label: string;
  hint?: string;
  defaultChecked?: boolean;
  disabled?: boolean;
}

export function Checkbox({ label, hint, ...attributes }: CheckboxProps) {
  return (
    <label class="checkbox">
      <input {...attributes} type="checkbox" />
      <span>
        {label} {hint && <span class="muted small">{hint}</span>}
      </span>
    </label>
  );
}

/** A select element whose `options` map values to labels. */
export function Select({ options, ...attributes }: { options: Record<string, string> } & SelectHTMLAttributes) {
  return (
    <select {...attributes}>
      {Object.entries(options).map(([value, label]) => (
        <option key={value} value={value}>
          {label}
        </option>
      ))}
    </select>
  );
}

/** An input that edits the `search` parameter of the URL. */
export function SearchInput({ label }: { label: string }) {
  const { params, update } = useParams();
  return (
    <input
      type="search"
      aria-label={label}
      placeholder={label}
      value={params.search ?? ""}
      onInput={(event) => update({ search: event.currentTarget.value }, { replace: true })}
    />
  );
}

export function Tabs({ label, tabs }: { label: string; tabs: { label: string; href: string; current: boolean }[] }) {
  return (
    <nav class="tabs" aria-label={label}>
      {tabs.map((tab) => (
        <a key={tab.label} href={tab.href} aria-current={tab.current}>
          {tab.label}
        </a>
      ))}
    </nav>
  );
}
