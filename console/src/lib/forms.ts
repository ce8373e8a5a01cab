import { useEffect, useState } from "preact/hooks";

const DEBOUNCE_MS = 250;

/** The values of a form's fields by name. Empty fields are undefined. */
export type FormValues = Record<string, string | undefined>;

export function formValues(form: HTMLFormElement): FormValues {
  return Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, String(value) || undefined]));
}

/** Returns a submit handler that passes the form's values to `handle`. */
export function submitTo(handle: (values: FormValues) => void) {
  return (event: Event & { currentTarget: HTMLFormElement }) => {
    event.preventDefault();
    handle(formValues(event.currentTarget));
  };
}

export const optionalNumber = (text?: string) => (text ? Number(text) : undefined);

/** Parses lines of the form `name=value`. */
export function parseHeaders(lines: string[] = []): Record<string, string> {
  const entries = lines.filter(Boolean).map((line) => {
    const [name, ...value] = line.split("=");
    if (value.length === 0) throw new Error(`a header must have the form \`name=value\` (got \`${line}\`)`);
    return [name, value.join("=")];
  });
  return Object.fromEntries(entries);
}

/** Returns `value` once it has stopped changing. */
export function useDebounced<T>(value: T): T {
  const [settled, setSettled] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(value), DEBOUNCE_MS);
    return () => clearTimeout(timer);
  }, [value]);
  return settled;
}
