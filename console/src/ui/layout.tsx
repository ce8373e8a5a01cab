import type { ComponentChildren, RenderableProps } from "preact";
import { useEffect } from "preact/hooks";
import { formatCount } from "../lib/format";

interface HeadingProps {
  title: string;
  subtitle?: ComponentChildren;
  actions?: ComponentChildren;
}

interface PageProps extends HeadingProps {
  parent?: { title: string; href: string };
  status?: ComponentChildren;
}

export function Page({ title, subtitle, parent, status, actions, children }: RenderableProps<PageProps>) {
  useEffect(() => {
    document.title = `${title} · Dwell`;
  }, [title]);
  return (
    <>
      <header class="row spread">
        <div>
          {parent && <a href={parent.href}>‹ {parent.title}</a>}
          <div class="row">
            <h1>{title}</h1>
            {status}
          </div>
          {subtitle && <p class="muted">{subtitle}</p>}
        </div>
        <div class="row">{actions}</div>
      </header>
      {children}
    </>
  );
}

export function Card({ title, subtitle, actions, children }: RenderableProps<HeadingProps>) {
  return (
    <section class="card" aria-label={title}>
      <header class="row spread">
        <div>
          <h2>{title}</h2>
          {subtitle && <p class="muted small">{subtitle}</p>}
        </div>
        {actions && <div class="row">{actions}</div>}
      </header>
      {children}
    </section>
  );
}

export function Stats({ children }: RenderableProps<object>) {
  return <dl class="stats">{children}</dl>;
}

export function Stat({ label, value, hint }: { label: string; value: ComponentChildren; hint?: ComponentChildren }) {
  return (
    <div>
      <dt>{label}</dt>
      <dd class="stat-value">{typeof value === "number" ? formatCount(value) : value}</dd>
      {hint && <dd class="muted small">{hint}</dd>}
    </div>
  );
}

/** A list of labels and values, which omits those that are null, undefined or false. */
export function Properties({ values }: { values: Record<string, ComponentChildren> }) {
  const entries = Object.entries(values).filter(([, value]) => value != null && value !== false);
  return (
    <dl class="properties">
      {entries.map(([label, value]) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd>{typeof value === "number" ? formatCount(value) : value}</dd>
        </div>
      ))}
    </dl>
  );
}

export function Scrollable({ children }: RenderableProps<object>) {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: Keyboard users must be able to scroll.
    <div class="scrollable" tabIndex={0}>
      {children}
    </div>
  );
}
