import type { Binding, Exchange } from "../../api/schema";
import { exchangeHref } from "../../lib/navigation";

export function describeHeaders({ headers = {}, header_types = {}, match_any }: Binding) {
  return Object.entries(headers)
    .map(([name, value]) => `${name}=${value}${Object.hasOwn(header_types, name) ? ` (${header_types[name]})` : ""}`)
    .join(match_any ? " or " : " and ");
}

export function describeOptions({ settings: { routes_when_due, internal, auto_delete } }: Exchange) {
  return [routes_when_due && "Routes when due", internal && "Internal", auto_delete && "Auto-delete"]
    .filter(Boolean)
    .join(", ");
}

export function alternateLink({ settings: { alternate } }: Exchange) {
  return alternate && <a href={exchangeHref(alternate)}>{alternate}</a>;
}
