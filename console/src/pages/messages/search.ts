import type { Filter, MessageState } from "../../api/schema";
import { parseHeaders } from "../../lib/forms";

export const STATES: MessageState[] = ["scheduled", "ready", "leased", "failed", "retained"];

/** The conditions that a list of messages and its bulk actions share. */
export interface Search {
  /** Without a state, all states match. */
  state?: MessageState;
  id_prefix?: string;
  error_group?: string;
  retrying?: boolean;
  /** Conditions of the form `name=value`. */
  header?: string[];
  due_from?: string;
  due_before?: string;
}

export function toFilter({ state, header, ...conditions }: Search): Filter {
  return { states: state && [state], headers: parseHeaders(header), ...conditions };
}

const PARAMETERS = ["namespace", "queue", "id", "header", "error_group", "state", "page"];

/** Returns why a URL is not a valid search. Ignoring a condition would extend bulk actions to other messages. */
export function searchError(params: URLSearchParams): string | undefined {
  for (const name of params.keys()) {
    if (!PARAMETERS.includes(name)) return `The URL has the unknown parameter "${name}".`;
    if (params.getAll(name).length > 1) return `The URL repeats the parameter "${name}".`;
  }
  const { header, state } = Object.fromEntries(params);
  if (state && !STATES.some((known) => known === state)) return `The URL has the unknown state "${state}".`;
  return header && !header.includes("=") ? "Enter the header as name=value." : undefined;
}
